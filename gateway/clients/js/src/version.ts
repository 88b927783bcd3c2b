// The package's version. A bundle cannot read package.json, so `.ci/version` also writes it here.

export const VERSION = '0.12.0';
export const USER_AGENT = `psp-edge-js/${VERSION} Node.js/${process.versions.node}`;
