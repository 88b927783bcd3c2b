// Reads the storage of one origin. Playwright can read only all origins that a context has ever had, and fails for all
// if it fails for one.

/** The Playwright whose encoding of records the script writes. */
export const ENCODING_SINCE = '1.66';

/** A database that the script has left out. */
export interface Omitted {
  name: string;
  reason: 'size' | 'failure';
}

/** The result of `READ_ORIGIN`. Its localStorage includes the mirror of sessionStorage. */
export interface OriginReading {
  origin: string;
  localStorage: { name: string; value: string }[];
  indexedDB: { name: string }[];
  omitted: Omitted[];
}

/** An expression for a page. No database with more characters than a login has bytes can be saved. */
export const READ_ORIGIN = `(async () => {
  const MAX_CHARACTERS = 50 * 2 ** 20;
  const OPEN_TIMEOUT_MS = 5000;
  const TOO_LARGE = new Error('too large');
  const ARRAYS = {
    Int8Array: 'i8', Int16Array: 'i16', Int32Array: 'i32', BigInt64Array: 'bi64', Float32Array: 'f32',
    Uint8Array: 'ui8', Uint16Array: 'ui16', Uint32Array: 'ui32', BigUint64Array: 'bui64', Float64Array: 'f64',
    Uint8ClampedArray: 'ui8c',
  };
  let characters;
  const count = (more) => {
    characters += more;
    if (characters > MAX_CHARACTERS) throw TOO_LARGE;
  };
  const base64Of = (bytes) => {
    count((bytes.length * 4) / 3);
    return bytes.toBase64?.() ?? btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
  };
  const leafOf = (value, type) => {
    if (type === 'Undefined' || type === 'Null') return { v: String(value) };
    if (Object.is(value, -0)) return { v: '-0' };
    if (typeof value === 'number') return Number.isFinite(value) ? value : { v: String(value) };
    if (typeof value === 'bigint') return { bi: String(value) };
    if (typeof value !== 'object') return value;
    if (type === 'Date') return { d: value.toJSON() };
    if (type === 'RegExp') return { r: { p: value.source, f: value.flags } };
    if (type === 'ArrayBuffer') return { ab: { b: base64Of(new Uint8Array(value)) } };
    if (type in ARRAYS) {
      return { ta: { b: base64Of(new Uint8Array(value.buffer, value.byteOffset, value.byteLength)), k: ARRAYS[type] } };
    }
    if (type !== 'Error') return undefined;
    const title = value.name + ': ' + value.message;
    const stack = value.stack?.startsWith(title) ? value.stack : title + '\\n' + value.stack;
    return { e: { n: value.name, m: value.message, s: stack } };
  };

  // A value that JSON can hold stays as it is.
  const fieldOf = (name, whole) => {
    const ids = new Map();
    const ancestors = new Set();
    let isJson = true;
    const encode = (value) => {
      const type = Object.prototype.toString.call(value).slice(8, -1);
      count(type === 'String' ? value.length + 3 : 2);
      isJson &&= /^(Object|Array|String|Boolean|Null)$/.test(type) || Number.isFinite(value);
      isJson &&= !ancestors.has(value);
      const leaf = leafOf(value, type);
      if (leaf !== undefined) return leaf;
      if (ids.has(value)) return { ref: ids.get(value) };
      if (type !== 'Object' && type !== 'Array' && typeof value.toJSON === 'function') return encode(value.toJSON());
      ids.set(value, ids.size + 1);
      ancestors.add(value);
      const kind = { Array: 'a', Map: 'm', Set: 's' }[type] ?? 'o';
      const parts = kind === 'o' ? Object.entries(value).flat() : kind === 'm' ? [...value].flat() : [...value];
      const encoded = [kind, ...parts.map(encode)];
      ancestors.delete(value);
      return encoded;
    };
    const encoded = encode(whole);
    return isJson ? { [name]: whole } : { [name + 'Encoded']: encoded };
  };

  const pathOf = ({ keyPath }) =>
    keyPath !== null && { [Array.isArray(keyPath) ? 'keyPathArray' : 'keyPath']: keyPath };
  const readStore = (store) => new Promise((resolve, reject) => {
    const indexes = [...store.indexNames].map((name) => store.index(name))
      .map((it) => ({ name: it.name, ...pathOf(it), multiEntry: it.multiEntry, unique: it.unique }));
    const records = [];
    const request = store.openCursor();
    request.onerror = () => reject(request.error);
    request.onsuccess = () => {
      const cursor = request.result;
      if (!cursor) {
        return resolve({ name: store.name, records, indexes, autoIncrement: store.autoIncrement, ...pathOf(store) });
      }
      try {
        records.push({ ...(store.keyPath === null && fieldOf('key', cursor.key)), ...fieldOf('value', cursor.value) });
        cursor.continue();
      } catch (error) {
        reject(error);
      }
    };
  });
  const readDatabase = async (name) => {
    const opening = new Promise((resolve, reject) => {
      const request = indexedDB.open(name);
      // The page has deleted it meanwhile.
      request.onupgradeneeded = () => request.transaction.abort();
      request.onsuccess = () => resolve(request.result);
      request.onerror = () => reject(request.error);
    });
    try {
      const database = await Promise.race([opening, new Promise((_, reject) => setTimeout(reject, OPEN_TIMEOUT_MS))]);
      const names = [...database.objectStoreNames];
      const transaction = names.length > 0 && database.transaction(names);
      characters = 0;
      const stores = await Promise.all(names.map((it) => readStore(transaction.objectStore(it))));
      return { name, version: database.version, stores };
    } finally {
      opening.then((database) => database.close(), () => {});
    }
  };

  const databases = [];
  const omitted = [];
  for (const { name } of await indexedDB.databases()) {
    try {
      databases.push(await readDatabase(name));
    } catch (error) {
      omitted.push({ name, reason: error === TOO_LARGE ? 'size' : 'failure' });
    }
  }
  const store = localStorage[Symbol.for('psp-edge.store')] ?? localStorage;
  if (!(store instanceof Storage)) throw new Error('The page has replaced its localStorage.');
  const valueOf = (name) => (name in Storage.prototype ? store.getItem(name) : store[name]);
  const items = Object.keys(store).map((name) => ({ name, value: valueOf(name) }));
  return { origin: location.origin, localStorage: items, indexedDB: databases, omitted };
})()`;
