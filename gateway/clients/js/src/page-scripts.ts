// The scripts that run in pages. The Python package has copies, which a test compares.

/**
 * Mirrors a tab's sessionStorage in localStorage, the only store that a new tab can read before the page's first script
 * and that a closing tab can still write. The page does not see the mirror. docs/design/sharing.md has the rules.
 */
export const MIRROR = `({ everywhere, keepsAll }) => {
  const [MARK, PREFIX, SYNC] = ['psp-edge:session', 'psp-edge:session:', Symbol.for('psp-edge.sync')];
  const [MAX_CHARACTERS, POLL_MS] = [2 ** 20, 500];
  if (self[SYNC]) return self[SYNC]();
  let local, tab;
  try {
    [local, tab] = [localStorage, sessionStorage];
  } catch {
    return;
  }
  if (location.hash === '#psp-edge' || !(everywhere || MARK in local)) return;
  const { getItem, setItem, removeItem, clear, key } = Storage.prototype;
  const length = Object.getOwnPropertyDescriptor(Storage.prototype, 'length').get;
  const get = (store, name) => getItem.call(store, name);
  const put = (store, name, value) => {
    try {
      (value === null ? removeItem : setItem).call(store, name, value);
      return true;
    } catch {
      return false;
    }
  };
  const isOurs = (name) => String(name).startsWith(MARK);
  const names = (store) => Array.from({ length: length.call(store) }, (_, index) => key.call(store, index));
  const visible = (store) => names(store).filter((name) => !isOurs(name));
  const isToken = (name, value) =>
    !/[cx]srf/i.test(name) && (/token|refresh/i.test(name) || /(token|refresh)[^a-z]?":/i.test(value));
  const isTabId = (name) => !isToken(name, '') && /(tab|window)[_.:-]?(id|[gu]uid)/i.test(name);
  const isLogin = ([name, value]) => isToken(name, value) || /auth|jwt/i.test(name) || /eyJ[^.]+[.]eyJ/.test(value);
  const entries = () => {
    const all = visible(tab).filter((name) => !isTabId(name)).map((name) => [name, get(tab, name)]);
    return new Map(keepsAll || all.some(isLogin) ? all : all.filter(([name]) => PREFIX + name in local));
  };
  let seen = MARK in tab ? entries() : new Map();

  const pull = (takesAll) => {
    const epoch = get(local, MARK) ?? '';
    const isRestored = epoch !== '' && epoch !== get(tab, MARK);
    if (isRestored) {
      clear.call(tab);
      seen.clear();
    }
    if (MARK in local) put(tab, MARK, epoch);
    for (const mirrored of names(local).filter((name) => name.startsWith(PREFIX))) {
      const [name, value] = [mirrored.slice(PREFIX.length), JSON.parse(get(local, mirrored))];
      if (value === false || isTabId(name)) continue;
      if (!(takesAll || isRestored || isToken(name, value ?? get(tab, name)))) continue;
      if (put(tab, name, value)) seen.set(name, value);
    }
  };
  const push = () => {
    if (get(local, MARK) && get(local, MARK) !== get(tab, MARK)) return pull(true);
    const present = entries();
    const takesAny = keepsAll || [...present].some(isLogin);
    const sizeOf = (name) => name.length + (present.get(name)?.length ?? 0);
    let size = 0;
    for (const name of [...new Set([...seen.keys(), ...present.keys()])].sort((a, b) => sizeOf(a) - sizeOf(b))) {
      const [value, earlier] = [present.get(name) ?? null, seen.get(name) ?? null];
      size += sizeOf(name);
      if (value === earlier) continue;
      for (const store of [local, tab]) if (!(MARK in store)) put(store, MARK, '');
      // A mirrored null tells other tabs of a token's removal, and keeps a name of the login for the next sign-in.
      const json = value === null && takesAny && !isToken(name, earlier) ? null : JSON.stringify(value);
      if ((value && size > MAX_CHARACTERS) || !put(local, PREFIX + name, json)) put(local, PREFIX + name, 'false');
    }
    seen = present;
  };

  // An assignment through a kept reference calls nothing that can be wrapped, so a timer looks for it.
  let timer, isDue;
  const touch = () => {
    timer ??= setInterval(push, POLL_MS);
    if (isDue) return;
    isDue = true;
    queueMicrotask(() => {
      isDue = false;
      push();
    });
  };
  // Only a proxy can hide keys from Object.keys. The browser's own methods need the store behind it.
  const STORE = Symbol.for('psp-edge.store');
  const storeOf = (view) => view?.[STORE] ?? view;
  const views = new Map([local, tab].map((store) => [store, new Proxy(store, {
    get: (_, name) => (name === STORE ? store : isOurs(name) ? undefined : store[name]),
    set: (_, name, value) => Reflect.set(store, name, value),
    has: (_, name) => !isOurs(name) && name in store,
    ownKeys: () => Reflect.ownKeys(store).filter((name) => !isOurs(name)),
  })]));
  const viewOf = (store) => views.get(store) ?? store;
  const wrap = (owner, name, replacement) => {
    const member = Object.getOwnPropertyDescriptor(owner, name);
    const part = member.get ? 'get' : 'value';
    const apply = (original, view, given) =>
      replacement(() => original.apply(storeOf(view), given.map(storeOf)), storeOf(view), ...given);
    Object.defineProperty(owner, name, { ...member, [part]: new Proxy(member[part], { apply }) });
  };
  const change = (call, store, name) => {
    if (store !== local) touch();
    return isOurs(name) ? undefined : call();
  };
  wrap(self, 'localStorage', (call) => viewOf(call()));
  wrap(self, 'sessionStorage', (call) => viewOf(change(call)));
  wrap(StorageEvent.prototype, 'storageArea', (call) => viewOf(call()));
  wrap(StorageEvent.prototype, 'initStorageEvent', (call) => call());
  self.StorageEvent = new Proxy(StorageEvent, {
    construct: (original, given, target) => Reflect.construct(original, given.map((it) =>
      (it?.storageArea ? Object.create(it, { storageArea: { value: storeOf(it.storageArea) } }) : it)), target),
  });
  wrap(Storage.prototype, 'getItem', (call, store, name) => (isOurs(name) ? null : call()));
  wrap(Storage.prototype, 'setItem', change);
  wrap(Storage.prototype, 'removeItem', change);
  wrap(Storage.prototype, 'clear', (call, store) =>
    change(MARK in store ? () => visible(store).forEach((name) => put(store, name, null)) : call, store));
  wrap(Storage.prototype, 'length', (call, store) => (MARK in store ? visible(store).length : call()));
  wrap(Storage.prototype, 'key', (call, store, index) => (MARK in store ? (visible(store)[index] ?? null) : call()));
  addEventListener('storage', (event) => {
    if (isOurs(event.key)) {
      event.stopImmediatePropagation();
      if (timer) push();
      pull(false);
    } else if (event.isTrusted && storeOf(event.storageArea) === tab && event.key !== null) {
      // Another frame of this tab has mirrored its own change.
      if (seen.has(event.key) || entries().has(event.key)) seen.set(event.key, get(tab, event.key));
    }
  }, true);
  addEventListener('pagehide', () => timer && push(), true);
  addEventListener('pageshow', (event) => event.persisted && pull(false), true);
  Object.defineProperty(self, SYNC, { value: () => (push(), [...entries().keys()]) });
  const isNew = !(MARK in tab);
  push();
  pull(isNew);
}`;

/** A tab's origin and sessionStorage. A mirror is brought up to date, and says which entries belong to the login. */
export const READ_TAB = `() => {
  const names = self[Symbol.for('psp-edge.sync')]?.() ??
    Array.from({ length: sessionStorage.length }, (_, index) => sessionStorage.key(index));
  return [location.origin, names.map((name) => ({ name, value: sessionStorage.getItem(name) }))];
}`;

/** Replaces a tab's sessionStorage, unless the tab has left the origin. */
export const WRITE_TAB = `({ origin, sessionStorage: entries }) => {
  if (location.origin !== origin) return;
  sessionStorage.clear();
  for (const { name, value } of entries) sessionStorage.setItem(name, value);
}`;

/** What a site sees of the browser. Chromium adds `@posix` to the language of a machine without a locale. */
export const READ_IDENTITY = `() => ({
  userAgent: navigator.userAgent,
  locale: navigator.language.split('@')[0],
  timezoneId: Intl.DateTimeFormat().resolvedOptions().timeZone,
  viewport: { width: innerWidth, height: innerHeight },
})`;

/** Replaces the storage of one origin. It reads Playwright's encodings of records, from before and since 1.66. */
export const WRITE_ORIGIN = `async (stored) => {
  const ARRAYS = {
    i8: Int8Array, i16: Int16Array, i32: Int32Array, bi64: BigInt64Array, f32: Float32Array, f64: Float64Array,
    ui8: Uint8Array, ui16: Uint16Array, ui32: Uint32Array, bui64: BigUint64Array, ui8c: Uint8ClampedArray,
  };
  const bufferOf = (base64) => Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0)).buffer;
  const LEAVES = {
    v: (word) => (word === 'undefined' ? undefined : word === 'null' ? null : Number(word)),
    d: (time) => new Date(time ?? NaN),
    bi: BigInt,
    r: ({ p, f }) => new RegExp(p, f),
    e: ({ n, m, s }) => Object.assign(new Error(m), { name: n, stack: s }),
    ab: ({ b }) => bufferOf(b),
    ta: ({ b, k }) => new ARRAYS[k](bufferOf(b)),
  };
  const CONTAINERS = { a: Array, o: Object, m: Map, s: Set };
  const decode = (node, known = new Map()) => {
    if (node === null || typeof node !== 'object') return node;
    const isList = Array.isArray(node);
    const kind = isList ? node[0] : Object.keys(node).find((name) => name !== 'id');
    if (kind === 'ref') return known.get(node.ref);
    if (Object.hasOwn(LEAVES, kind)) return LEAVES[kind](node[kind]);
    if (!Object.hasOwn(CONTAINERS, kind)) throw new Error('a record has an unknown encoding: update psp-edge');
    const [made, hasKeys] = [new CONTAINERS[kind](), kind === 'o' || kind === 'm'];
    known.set(node.id ?? known.size + 1, made);
    const parts = isList ? node.slice(1) : node[kind].flatMap((part) => (hasKeys ? [part.k, part.v] : [part]));
    parts.map((part) => decode(part, known)).forEach((part, index, all) => {
      if (kind === 'a') made.push(part);
      else if (kind === 's') made.add(part);
      else if (index % 2 && kind === 'm') made.set(all[index - 1], part);
      else if (index % 2) Object.defineProperty(made, all[index - 1], { value: part, enumerable: true });
    });
    return made;
  };
  const field = (record, name) => (name + 'Encoded' in record ? decode(record[name + 'Encoded']) : record[name]);
  const pathOf = (it) => it.keyPathArray ?? it.keyPath;
  const finished = (request, upgrade) => new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(new Error('a database failed with ' + request.error.name));
    request.onupgradeneeded = () => upgrade(request.result).catch(reject);
  });

  for (const worker of (await navigator.serviceWorker?.getRegistrations()) ?? []) {
    // The removal of a worker whose script is still loading waits for that script.
    const removal = worker.unregister().catch(() => {});
    if (worker.active) await removal;
  }
  for (const { name } of await indexedDB.databases()) await finished(indexedDB.deleteDatabase(name));
  for (const { name, version, stores } of stored.indexedDB ?? []) {
    // The records are part of the upgrade, so they are committed when the database opens.
    const database = await finished(indexedDB.open(name, version), async (empty) => {
      for (const it of stores) {
        const store = empty.createObjectStore(it.name, { keyPath: pathOf(it), autoIncrement: it.autoIncrement });
        for (const index of it.indexes ?? []) store.createIndex(index.name, pathOf(index), index);
        for (const record of it.records) store.put(field(record, 'value'), field(record, 'key'));
      }
    });
    database.close();
  }
  const wasMirrored = 'psp-edge:session' in localStorage;
  localStorage.clear();
  for (const { name, value } of stored.localStorage ?? []) localStorage.setItem(name, value);
  if (wasMirrored) localStorage['psp-edge:session'] ??= crypto.getRandomValues(new Uint32Array(2)).join('');
  if (!stored.opfs) return;
  const root = await navigator.storage.getDirectory();
  for (const name of await Array.fromAsync(root.keys())) await root.removeEntry(name, { recursive: true });
  for (const { path, type, base64 } of stored.opfs) {
    const folders = path.split('/');
    const file = type === 'file' && folders.pop();
    let handle = root;
    for (const folder of folders) handle = await handle.getDirectoryHandle(folder, { create: true });
    if (!file) continue;
    handle = await handle.getFileHandle(file, { create: true });
    await new Blob([bufferOf(base64)]).stream().pipeTo(await handle.createWritable());
  }
}`;

/** The names of what a frame has stored. Advertisements fill sessionStorage too, so only tokens count there. */
export const LIST_STORAGE = `async () => ({
  origin: location.origin,
  localStorage: Object.keys(localStorage).filter((name) => !name.startsWith('psp-edge:')),
  sessionStorage: Object.keys(sessionStorage).filter((name) => /token|auth|oidc|msal|jwt/i.test(name)),
  indexedDB: (await indexedDB.databases()).map(({ name }) => name),
})`;

/** An expression that calls a script. The argument is parsed, because a literal would lose a member `__proto__`. */
export function callOf(script: string, argument: unknown = null): string {
  return `(${script})(JSON.parse(${JSON.stringify(JSON.stringify(argument))}))`;
}
