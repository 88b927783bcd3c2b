// A table of cases for each of the engine's pure decisions. A row changes the table's usual facts, and has the result.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deflateSync } from 'node:zlib';
import * as cookies from '../js/dist/sharing/protocol/cookie-rules.js';
import { familiesOf } from '../js/dist/sharing/protocol/families.js';
import * as requests from '../js/dist/sharing/protocol/request-rules.js';
import { saveKindOf } from '../js/dist/sharing/protocol/save-rules.js';
import { isExpiredJwt, shapeOf } from '../js/dist/sharing/protocol/shapes.js';
import { isTelling, reactionTo, wasSpent } from '../js/dist/sharing/protocol/suspicions.js';
import { needsProbe, settle, verdictOf } from '../js/dist/sharing/protocol/verdicts.js';
import { userChangeAfter } from '../js/dist/sharing/protocol/witness.js';
import { onlyStorage } from '../js/dist/sharing/reasons.js';
import { entryOf, hasRotatingCookie, TREATMENTS, treatmentsOf } from '../js/dist/sharing/treatments.js';
import { cookie } from './sharing/scripted.mjs';

function table(title, decide, usual, rows) {
  test(title, () => {
    for (const [facts, expected] of rows) {
      assert.deepEqual(decide({ ...usual, ...facts }), expected, JSON.stringify(facts));
    }
  });
}

/** Base64 of a length, without a meaning. */
const noise = (length) => 'Zq3Xk9Tb7Wm1Rv5Yc8Hn2Ld6'.repeat(length).slice(0, length);
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
const jwt = (claims) => `${encoded({ alg: 'HS256' })}.${encoded(claims)}.${noise(43)}`;
const timed = (payload) => `${payload}.Z3kQ1w.${noise(27)}`;
const compressed = (value) => `.${deflateSync(JSON.stringify(value)).toString('base64url')}`;

function shapeIn({ name, value, path, beside }) {
  const others = Object.entries(beside).map(([other, its]) => cookie(other, its));
  const [family] = familiesOf([cookie(name, value, { path }), ...others]).values();
  return shapeOf(family);
}

table('what a cookie can hold', shapeIn, { name: 'app', value: noise(200), path: '/', beside: {} }, [
  [{}, 'opaque'],
  [{ value: noise(900) }, 'opaque'],
  [{ value: noise(65) }, 'opaque'],
  [{ value: noise(64) }, 'id'],
  [{ value: `${noise(64)}-1799490000` }, 'id'],
  [{ value: `1799490000123:${noise(64)}` }, 'id'],
  [{ value: `${noise(65)}-1799490000` }, 'opaque'],
  [{ value: encodeURIComponent(`s:${noise(32)}.${noise(43)}`) }, 'id'],
  [{ name: 'sid', value: 'a1' }, 'id'],
  [{ name: 'access_token' }, 'id'],
  [{ name: 'XSRF-TOKEN' }, 'id'],
  [{ value: 'one' }, 'state'],
  [{ name: 'current_workspace', value: noise(32) }, 'state'],
  [{ name: 'activeOrgId', value: noise(32) }, 'state'],
  [{ name: 'account_id', value: noise(32) }, 'state'],
  [{ name: 'team_session', value: noise(32) }, 'id'],
  [{ name: 'oauth_nonce' }, 'state'],
  [{ name: 'AWSALB' }, 'state'],
  [{ name: 'refresh_token' }, 'token'],
  [{ path: '/auth/refresh' }, 'token'],
  [{ value: jwt({ type: 'refresh' }) }, 'token'],
  [{ value: jwt({ refresh_token: noise(20) }) }, 'holder'],
  [{ value: `base64-${encoded({ refresh_token: noise(20) })}` }, 'holder'],
  [{ value: timed(compressed({ oauth: { refresh_token: noise(20) } })) }, 'holder'],
  [{ value: jwt({ type: 'access' }) }, 'jwt'],
  [{ name: 'oauth', value: jwt({ sub: 'ada' }) }, 'jwt'],
  [{ value: encodeURIComponent('{"cart":[1]}') }, 'json'],
  [{ value: timed(encoded({ user: 'ada' })) }, 'framework'],
  [{ value: timed(compressed({ user: 'ada' })) }, 'framework'],
  [{ value: encodeURIComponent(`${noise(300)}==--${noise(16)}--${noise(22)}==`) }, 'framework'],
  [{ value: `${noise(300)}--${'ab'.repeat(20)}` }, 'framework'],
  [{ value: `SFMyNTY.${noise(100)}.${noise(43)}` }, 'framework'],
  [{ value: btoa(JSON.stringify({ iv: noise(24), value: noise(100), mac: noise(64) })) }, 'framework'],
  [{ value: btoa(`1700000000|${noise(100)}|${noise(32)}`) }, 'framework'],
  [{ value: encoded({ user: 'ada' }), beside: { 'app.sig': noise(27) } }, 'framework'],
  [{ value: `${encoded({ alg: 'dir' })}..${noise(16)}.${noise(200)}.${noise(22)}` }, 'sealed'],
  [{ value: `Fe26.2*1*${noise(200)}` }, 'sealed'],
  [{ value: `${noise(200)}|1700000000|${noise(44)}` }, 'sealed'],
  [{ name: '_oauth2' }, 'sealed'],
  [{ name: 'app.0', value: noise(4000), beside: { 'app.1': noise(9) } }, 'sealed'],
  [{ name: 'cart_1', value: 'tea', beside: { cart_2: 'milk' } }, 'state'],
]);

table('a JWT is over', ({ value }) => isExpiredJwt([cookie('app', value)], 2_000), {}, [
  [{ value: jwt({ exp: 2 }) }, true],
  [{ value: jwt({ exp: 3 }) }, false],
  [{ value: jwt({}) }, false],
  [{ value: noise(200) }, false],
]);

const EVIDENCE = { shape: 'opaque', known: [], isExclusiveTest: false };
const treatment = (evidence) => [cookies.reasonOf(evidence), cookies.isShared(evidence), cookies.rotates(evidence)];

table('why a cookie is treated so, whether it is shared, and whether it rotates', treatment, EVIDENCE, [
  [{}, ['opaque', false, false]],
  [{ shape: 'jwt' }, ['readable', false, false]],
  [{ shape: 'state' }, ['state', false, false]],
  [{ shape: 'id' }, ['short', true, false]],
  [{ shape: 'holder' }, ['token', true, false]],
  [{ shape: 'sealed' }, ['sealed', true, false]],
  [{ shape: 'sealed', known: ['replaced'] }, ['sealed', true, true]],
  [{ known: ['code'] }, ['code', true, false]],
  [{ known: ['refresh'] }, ['refresh', true, false]],
  [{ known: ['opaque', 'refused'] }, ['refused', true, true]],
  [{ isExclusiveTest: true }, ['replaced', true, true]],
  // The plain name, as earlier releases store it.
  [{ known: ['replaced'] }, ['replaced', true, true]],
  [{ known: ['replaced', 'opaque'] }, ['opaque', false, false]],
  [{ shape: 'framework', known: ['replaced', 'code'], isExclusiveTest: true }, ['framework', false, false]],
  [{ shape: 'framework', option: 'rotating', known: ['separate'] }, ['rotating', true, true]],
  [{ shape: 'token', option: 'separate', known: ['rotating'] }, ['separate', false, false]],
  [{ shape: 'id', known: ['separate', 'refused', 'replaced'] }, ['separate', false, false]],
]);

table('a cookie travels with a shared one', (it) => cookies.mayTravel(it, it.isCredential), EVIDENCE, [
  [{ shape: 'id', isCredential: false }, true],
  [{ isCredential: false }, true],
  [{ shape: 'jwt', isCredential: true }, true],
  [{ shape: 'jwt', isCredential: true, option: 'separate' }, false],
  [{ shape: 'id', isCredential: false, known: ['separate'] }, false],
  [{ shape: 'id', isCredential: true }, false],
  [{ isCredential: true }, false],
  [{ shape: 'framework', isCredential: true }, false],
  [{ shape: 'state', isCredential: false }, false],
]);

const suspicion = (evidence) => [cookies.isSuspect(evidence), cookies.leavesTraces(evidence)];

table('a trial, or a trace, can show that a cookie is spent', suspicion, EVIDENCE, [
  [{}, [true, true]],
  [{ shape: 'jwt' }, [true, true]],
  [{ shape: 'framework' }, [true, false]],
  [{ shape: 'state' }, [false, false]],
  [{ shape: 'id' }, [false, false]],
  [{ option: 'separate' }, [false, false]],
]);

table('a request takes a turn for a cookie', (it) => cookies.needOf(it, it), { ...EVIDENCE, kind: 'document' }, [
  [{}, undefined],
  [{ shape: 'framework' }, undefined],
  [{ shape: 'jwt' }, undefined],
  [{ shape: 'id' }, 'untried'],
  [{ shape: 'id', isTried: true }, undefined],
  [{ shape: 'id', kind: 'other' }, undefined],
  [{ shape: 'token', kind: 'script', isTried: true }, 'precaution'],
  [{ shape: 'token', kind: 'other' }, undefined],
  [{ shape: 'holder', kind: 'other' }, 'precaution'],
  [{ shape: 'holder', option: 'separate' }, undefined],
  [{ shape: 'sealed', kind: 'other' }, 'precaution'],
  [{ shape: 'sealed', isSuperseded: true }, undefined],
  [{ known: ['code'] }, 'precaution'],
  [{ known: ['refused'], kind: 'other', isSuperseded: true }, 'rotating'],
]);

table('what responses have done to a cookie', cookies.effectOf, { value: 'new', isShared: true }, [
  [{}, 'rotated'],
  [{ value: 'same', isSignIn: true }, 'none'],
  [{ value: 'prolonged', isShared: false }, 'prolonged'],
  [{ isSignIn: true, isShared: false }, 'own'],
  [{ wasOutdated: true }, 'stale'],
  [{ wasOutdated: true, value: 'removed' }, 'stale'],
  [{ wasOutdated: true, isShared: false }, 'diverged'],
  [{ value: 'removed' }, 'overridden'],
  [{ isRefused: true }, 'overridden'],
  [{ isRefused: true, isShared: false }, 'overridden'],
  [{ isRefused: true, rotates: true }, 'rotated'],
  [{ mayBeMocked: true }, 'none'],
]);

table('the state after an effect', (it) => cookies.stateAfter(it.state, it.effect), { state: 'diverged' }, [
  [{ effect: 'none' }, 'diverged'],
  [{ effect: 'prolonged' }, 'diverged'],
  [{ effect: 'rotated' }, 'following'],
  [{ effect: 'along' }, 'following'],
  [{ effect: 'stale' }, 'stale'],
  [{ effect: 'overridden' }, 'overridden'],
  [{ effect: 'diverged', state: 'following' }, 'diverged'],
]);

table('what an effect shows', cookies.lessonsOf, { effect: 'rotated', isOrdinary: true, wasStored: true }, [
  [{ reason: 'short' }, ['replaced']],
  [{ reason: 'sealed' }, ['replaced', 'sealed']],
  [{ reason: 'short', isOrdinary: false }, ['short']],
  [{ reason: 'short', wasStored: false }, ['short']],
  [{ reason: 'opaque', effect: 'diverged' }, ['opaque']],
  [{ reason: 'opaque', effect: 'diverged', isOrdinary: false }, []],
  [{ reason: 'readable', effect: 'diverged', isOrdinary: false }, []],
  [{ reason: 'readable', effect: 'along' }, []],
  [{ reason: 'short', effect: 'overridden' }, []],
]);

table('what a refresh shows by replacing a cookie', (it) => cookies.lessonsOfRefresh(it, it.hasOther), EVIDENCE, [
  [{}, ['refresh']],
  [{ hasOther: true }, ['refresh']],
  [{ known: ['opaque'] }, []],
  [{ shape: 'jwt' }, ['refresh']],
  [{ shape: 'jwt', hasOther: true }, ['readable']],
  [{ shape: 'jwt', known: ['readable'] }, []],
  [{ shape: 'framework' }, []],
]);

table('what a success shows', ({ reason }) => cookies.lessonsOfSuccess(reason), {}, [
  [{ reason: 'short' }, []],
  [{ reason: 'sealed' }, ['sealed']],
  [{ reason: 'opaque' }, ['unchanged']],
]);

table('an agent must catch up', cookies.isBehind, { state: 'following', isShared: true, stored: 'new' }, [
  [{}, true],
  [{ stored: 'same' }, false],
  [{ isShared: false }, false],
  [{ isShared: false, stored: 'prolonged' }, true],
  [{ isShared: false, state: 'stale' }, true],
]);

table('the browser gets the stored value', cookies.takesStored, { state: 'following', isReplaced: true }, [
  [{ own: 'same' }, true],
  [{ own: 'new' }, true],
  [{ own: 'new', isReplaced: false }, false],
  [{ own: 'signIn' }, false],
  [{ own: 'removed' }, false],
  [{ own: 'removed', state: 'overridden' }, true],
  [{ own: 'removed', state: 'stale' }, true],
]);

const trace = (atMs, endpoint = 'orders') => ({ endpoint, atMs });
const proof = (refusal) => [isTelling(refusal, refusal.traces), wasSpent(refusal, refusal.traces)];

table('a refusal is about the login, and its value was spent', proof, { ...trace(200_000), traces: [] }, [
  [{}, [false, false]],
  [{ acceptedAtMs: 80_000 }, [true, false]],
  [{ acceptedAtMs: 79_999 }, [false, false]],
  [{ traces: [trace(80_000)] }, [true, true]],
  [{ traces: [trace(201_000)] }, [true, true]],
  [{ traces: [trace(79_999)] }, [false, false]],
  [{ traces: [trace(199_000, 'home')] }, [false, true]],
  [{ traces: [trace(198_000), trace(199_000)] }, [true, false]],
]);

const reaction = (refusal) => reactionTo(refusal, refusal.traces, refusal.hasNewer);

table('what a refused agent does', reaction, { ...trace(200_000), traces: [], hasNewer: true }, [
  [{}, 'keep'],
  [{ acceptedAtMs: 199_000 }, 'try'],
  [{ acceptedAtMs: 199_000, hasNewer: false }, 'keep'],
  [{ acceptedAtMs: 0 }, 'take'],
  [{ traces: [trace(199_000)] }, 'try'],
]);

table('a request needs a turn for its cookies', requests.cookieNeedOf, {}, [
  [{}, undefined],
  [{ need: 'rotating', isEarly: true }, 'rotating'],
  [{ isEarly: true }, 'precaution'],
  [{ isNamed: true }, 'precaution'],
]);

table('the route of a request', requests.routeOf, {}, [
  [{ isClosing: true }, 'direct'],
  [{ need: 'untried' }, 'cookie'],
  [{ need: 'rotating', isRefresh: true }, 'refresh'],
  [{ isRefresh: true, isClosing: true }, 'held'],
]);

table('a refresh must have its turn', (it) => requests.refreshNeedOf(it, it.hasToken, it.need), {}, [
  [{}, 'precaution'],
  [{ need: 'untried' }, 'precaution'],
  [{ need: 'rotating' }, 'rotating'],
  [{ hasToken: true }, 'rotating'],
  [{ pattern: 'shared' }, 'rotating'],
  [{ onlyRefreshes: true }, 'rotating'],
]);

table('the wait for a turn', (it) => requests.patienceOf(it.need, it.hasWaitedInVain), {}, [
  [{ need: 'rotating', hasWaitedInVain: true }, undefined],
  [{ need: 'precaution' }, 20_000],
  [{ need: 'untried' }, 5_000],
  [{ need: 'precaution', hasWaitedInVain: true }, 1_000],
]);

table('a request only refreshes', requests.isMereRefresh, { fields: [], mayRefresh: true, onlyRefreshes: false }, [
  [{}, true],
  [{ fields: [{ part: 'headers' }] }, true],
  [{ fields: [{ part: 'body' }] }, false],
  [{ fields: [{ part: 'body' }], onlyRefreshes: true }, true],
  [{ fields: [{ part: 'body' }], pattern: 'own' }, true],
  [{ mayRefresh: false }, false],
]);

table('what a response says about its cookies', requests.resultOf, { headers: {} }, [
  [{ status: 200 }, 'accepted'],
  [{ status: 302, headers: { location: '/orders' } }, 'accepted'],
  [{ status: 302, headers: { location: '/login?next=/' } }, 'refused'],
  [{ status: 401 }, 'refused'],
  [{ status: 403 }, 'other'],
  [{ status: 503 }, 'other'],
]);

table('what a refresh shows about the login', requests.refreshOutcomeOf, { hasToken: true, spendsToken: true }, [
  [{ status: 200, issuesCredential: true }, 'served'],
  [{ status: 200, issuesCredential: true, isAside: true }, undefined],
  [{ status: 200, namesError: true }, 'declined'],
  [{ status: 400 }, 'refused'],
  [{ status: 400, isAside: true }, 'declined'],
  [{ status: 400, spendsToken: false }, undefined],
  [{ status: 401, spendsToken: false }, 'declined'],
  [{ status: 403 }, 'declined'],
  [{ status: 503 }, undefined],
]);

table('a response calls for a new login', requests.endsLogin, { onlyRefreshes: true, canLogIn: true }, [
  [{ status: 401 }, true],
  [{ status: 403 }, false],
  [{ status: 403, hasToken: true }, true],
  [{ status: 401, canLogIn: false }, false],
  [{ status: 401, onlyRefreshes: false }, false],
  [{ status: 400, canLogIn: false, pattern: 'own' }, true],
  [{ status: 429, pattern: 'own' }, false],
]);

table('what the work saves', saveKindOf, { continuesLogin: true }, [
  [{}, 'changes'],
  [{ isSuperseded: true, hasSignedIn: true }, 'superseded'],
  [{ isSuperseded: true, hasSameLogin: true }, 'changes'],
  [{ isSuperseded: true, isIncidental: true, hasSignedIn: true }, 'changes'],
  [{ isSuperseded: true, isExclusive: true }, 'login'],
  [{ losesLogin: true, mayLoseLogin: true }, 'logout'],
  [{ losesLogin: true, mayLoseLogin: true, isChecked: true }, 'changes'],
  [{ losesLogin: true, mayLoseLogin: true, isStale: true }, 'doubtful'],
  [{ mayLoseLogin: true, isExcused: true }, 'doubtful'],
  [{ hasEnded: true, hasReplaced: true }, 'guest'],
  [{ isDoubted: true }, 'changes'],
  [{ isDoubted: true, mayLoseLogin: true }, 'guest'],
  [{ isDoubted: true, hasSignedIn: true }, 'guest'],
  [{ isFirst: true }, 'login'],
  [{ hasSignedIn: true }, 'login'],
  [{ hasSignedIn: true, hasSpent: true }, 'changes'],
  [{ hasReplaced: true }, 'login'],
  [{ hasReplaced: true, isStale: true }, 'changes'],
  [{ hasReplaced: true, isStale: true, isOwn: true }, 'login'],
  [{ isExclusive: true }, 'changes'],
  [{ isExclusive: true, continuesLogin: false }, 'login'],
]);

const shown = (lists) => [treatmentsOf(lists).map(({ name, kind }) => `${name} ${kind}`), hasRotatingCookie(lists)];

table("what a site's lists say", shown, {}, [
  [{}, [[], false]],
  [{ rotating: ['sid'], steady: ['lang'] }, [['lang steady', 'sid shared'], true]],
  [{ rotating: ['app'], steady: ['app=framework'] }, [['app separate'], false]],
  [{ rotating: ['app=opaque', 'app', 'app=refused'] }, [['app shared'], true]],
  [{ steady: ['app=used;1;2;3', 'app=of-a-later-release'] }, [[], false]],
]);

test('each reason is read as it was stored', () => {
  for (const [reason, expected] of Object.entries(TREATMENTS)) {
    const { list, entry } = entryOf('app', reason);
    assert.deepEqual(treatmentsOf({ [list]: [entry] }), [{ name: 'app', ...expected }]);
  }
});

test('a warning names five entries at most', () => {
  const entries = [...'abcdefg'].map((name) => ({ kind: name === 'a' ? 'cookies' : 'localStorage', name }));
  assert.match(onlyStorage(entries), /\(cookie "a", localStorage "b", .*"e" and 2 more\)/);
});

const PAGE = 'https://shop.example/konto';
const PAGE_REFUSED = { cause: 'unauthorized', credential: 'cookie', isOfPage: true };

function healthOf({ shows, load, ...known }) {
  return verdictOf({ url: PAGE, status: 200, sight: { url: PAGE, ...shows }, ...load }, known)?.status;
}

table('what a page says of a login', healthOf, { isOwnPage: true, isStored: true, isHome: true, cleared: 'none' }, [
  [{}, undefined],
  [{ shows: { hasSignOut: true } }, 'ok'],
  [{ shows: { hasSignOut: true }, cleared: 'all' }, 'unknown'],
  [{ shows: { hasUntil: true }, cleared: 'secret' }, 'ok'],
  [{ load: { isAccepted: true } }, 'ok'],
  [{ cleared: 'minor' }, undefined],
  [{ cleared: 'secret' }, 'unknown'],
  [{ cleared: 'minor', shows: { hasSignIn: true } }, 'needs_login'],
  [{ cleared: 'minor', shows: { hasSignIn: true }, isOwnPage: false }, 'unknown'],
  [{ shows: { hasSignIn: true } }, undefined],
  [{ shows: { hasSignIn: true }, load: { isProbe: true } }, 'unknown'],
  [{ shows: { hasSignIn: true }, load: { isProbe: true }, isHome: false }, undefined],
  [{ shows: { hasForm: true } }, 'unknown'],
  [{ shows: { hasForm: true }, load: { isProbe: true } }, 'needs_login'],
  [{ shows: { hasForm: true }, load: { isProbe: true }, isStored: false }, 'unknown'],
  [{ shows: { hasForm: true }, load: { isProbe: true, isGated: true } }, undefined],
  [{ shows: { hasForm: true }, load: { isProbe: true, hasOutage: true } }, undefined],
  [{ shows: { hasUntil: false }, load: { isProbe: true } }, 'needs_login'],
  [{ load: { isProbe: true, status: 401, refusal: PAGE_REFUSED } }, 'needs_login'],
  [{ load: { isProbe: true, status: 401, refusal: PAGE_REFUSED }, isBare: true }, undefined],
  [{ load: { isProbe: true, refusal: { ...PAGE_REFUSED, isOfPage: false } } }, 'unknown'],
  [{ isRefreshRefused: true, isOwnPage: false }, 'needs_login'],
]);

const WORKS = { status: 'ok' };
const DOUBT = { status: 'unknown', cause: 'password_form' };
const OFFER = { status: 'unknown', cause: 'sign_in_offer' };

table('when the own page is opened', needsProbe, { hasSigns: false, lacksUntil: false, mayMend: false }, [
  [{}, false],
  [{ verdict: DOUBT }, true],
  [{ verdict: { ...DOUBT, status: 'needs_login' }, lacksUntil: true }, false],
  [{ hasSigns: true }, true],
  [{ lacksUntil: true, isFresh: true }, true],
  [{ lacksUntil: true, verdict: WORKS }, true],
  [{ lacksUntil: true, verdict: WORKS, isFresh: true }, false],
]);

table('what settles a doubt', ({ probed, ...known }) => settle(DOUBT, probed, known)?.status, {}, [
  [{}, undefined],
  [{ wasSentAway: true }, 'unknown'],
  [{ isGuessed: true }, 'unknown'],
  [{ probed: WORKS, wasSentAway: true }, 'ok'],
  [{ probed: OFFER }, 'unknown'],
  [{ probed: OFFER, hasWorkedThere: true }, 'needs_login'],
]);

table(
  'why a page changes the user',
  ({ earlier, isRefused, ...purpose }) => userChangeAfter(earlier, purpose, isRefused),
  {},
  [
    [{}, 'named'],
    [{ hasSecret: true, earlier: 'reaction' }, 'work'],
    [{ signsOut: true, earlier: 'named' }, 'work'],
    [{ signsOut: true, isRefused: true }, 'reaction'],
    [{ signsOut: true, earlier: 'reaction' }, 'reaction'],
  ],
);
