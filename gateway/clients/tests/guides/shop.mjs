// The path of the practice shop that the manuals of earlier releases name. The shop is in ../../demo.

import { serveIfMain } from '../../demo/shop.mjs';

export { startShop } from '../../demo/shop.mjs';

await serveIfMain(import.meta.url);
