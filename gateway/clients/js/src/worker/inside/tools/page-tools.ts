// Carries out one key's tool calls, one at a time. All text leaves through `run`, which redacts it.

import { setTimeout as sleep } from 'node:timers/promises';
import type { CallToolResult } from '@modelcontextprotocol/server';
import type { Frame, Page } from 'playwright-core';
import { within } from '../../../cli/files/within.js';
import { Queue } from '../../../sharing/queue.js';
import { ask, ignore, originOf } from '../../../tabs.js';
import type { Activity } from '../../activity.js';
import { EMPTY_PAGE } from '../options.js';
import { CallError, type Trace, activityOf, checkedUrl, refusalOf } from './calls.js';
import type { ToolCall } from './catalog.js';
import type { SecretWatch } from './secret-watch.js';
import { ERROR_PAGE, type Tabs } from './tabs.js';

/** The official clients give up after 60 s. */
const CALL_LIMIT_MS = 50_000;
const NAVIGATION = { timeout: 30_000, waitUntil: 'domcontentloaded' } as const;
const ACTION = { timeout: 10_000 };
/** A page gets this long to react, and then to finish loading. */
const SETTLE_MS = { reaction: 300, load: 3_000 };
const MAX_RESULT_CHARACTERS = 40_000;
const MAX_PAGE_CHARACTERS = 4 * 2 ** 20;
/** A frame's text, including what it hides from the accessibility tree. */
const READ_TEXT = `[document.documentElement.innerText ?? document.documentElement.textContent,
  ...[...document.querySelectorAll('input:not([type=hidden]), textarea')].map((field) => field.value)].join('\\n')`;

/** Playwright waits for a matching option, and then only says that its time is over. */
function explainSelection(error: Error): never {
  if (error.name !== 'TimeoutError') throw error;
  const advice = 'Give the label of an option exactly as in the snapshot.';
  throw new CallError('invalid_request', `The list has no such option, or is disabled. ${advice}`);
}

/** What a tool has produced, before redaction. */
interface Output {
  text: string;
  picture?: Buffer;
}

/** The page tools of one group. */
export class PageTools {
  readonly #queue = new Queue();

  constructor(
    private readonly tabs: Tabs,
    private readonly secrets: SecretWatch,
  ) {}

  /** `notice` gives the text, if any, that asks for a person. */
  async run(call: ToolCall, notice: () => string | undefined): Promise<{ result: CallToolResult; activity: Activity }> {
    const trace: Trace = {};
    const output = await this.#inTime(call, trace).catch((error: unknown) => CallError.of(error));
    const redactor = await this.secrets.redactor(this.tabs.known);
    const error = output instanceof CallError ? output : undefined;
    const offset = call.tool === 'read' ? call.offset : 0;
    // Redaction comes first, or the offset could cut a credential into parts that are too short to find.
    const text = output instanceof CallError ? output.text(redactor) : partOf(redactor.redact(output.text), offset);
    const content: CallToolResult['content'] = [notice() ?? [], text].flat().map((it) => ({ type: 'text', text: it }));
    if ('picture' in output && output.picture) {
      content.push({ type: 'image', mimeType: 'image/jpeg', data: output.picture.toString('base64') });
    }
    return { result: { content, isError: Boolean(error) }, activity: activityOf(call.tool, trace, redactor, error) };
  }

  async #inTime(call: ToolCall, trace: Trace): Promise<Output> {
    let isLate = false;
    const working = this.#queue.run(() => (isLate ? undefined : within(CALL_LIMIT_MS, this.#perform(call, trace))));
    const output = await within(CALL_LIMIT_MS, working);
    isLate = true;
    if (output) return output;
    throw new Error(`The page has not responded within ${CALL_LIMIT_MS / 1000} s. The action may have had its effect.`);
  }

  async #perform(call: ToolCall, trace: Trace): Promise<Output> {
    const { tabs } = this;
    if (call.tool === 'tabs') return { text: await this.#listTabs(call) };
    if (call.tool === 'open') checkedUrl((trace.url = call.url));
    const page = await (call.tool === 'open' && call.newTab ? tabs.add() : tabs.current());
    tabs.confirms = 'confirm' in call && call.confirm;
    try {
      if (call.tool !== 'open') this.#checkAddress(page);
      if (call.tool === 'screenshot') return { text: page.url(), picture: await this.#screenshot(page) };
      if (call.tool === 'open') await this.#act(page, call);
      else if (call.tool !== 'read') this.#checkPopups(await tabs.popupsOf(() => this.#act(page, call)), trace);
      return { text: await this.#describe(page) };
    } catch (error) {
      // Chromium reports a refused redirect only as a failed connection.
      if (call.tool === 'open') checkedUrl((trace.url = tabs.visitOf(page).url ?? call.url));
      throw error;
    } finally {
      const visit = tabs.visitOf(page);
      trace.url ??= ERROR_PAGE.test(page.url()) ? visit.url : page.url();
      trace.status = refusalOf(trace.url ?? '') ? undefined : visit.status;
      tabs.confirms = false;
    }
  }

  async #act(page: Page, call: ToolCall): Promise<void> {
    if (call.tool === 'open') {
      await page.goto(call.url, NAVIGATION).catch(async (error: unknown) => {
        // The error page comes later, and would interrupt the next call.
        await sleep(SETTLE_MS.reaction);
        throw error;
      });
    } else if (call.tool === 'press') {
      // Keys could shorten a credential in a field until the rest is not recognized.
      await this.#refuseCredentials(page, 'Keys cannot be pressed there: use `click` or `type`.');
      await page.keyboard.press(call.key);
    } else if ('ref' in call) {
      const element = page.locator(`aria-ref=${call.ref}`);
      if ((await element.count().catch(() => 0)) === 0) {
        throw new CallError(
          'invalid_request',
          `The page has no element ${call.ref}. Call \`read\` for the present refs.`,
        );
      }
      if (call.tool === 'click') await element.click(ACTION);
      else if (call.tool === 'select') await element.selectOption(call.values, ACTION).catch(explainSelection);
      else await element.fill(call.text, ACTION);
      if (call.tool === 'type' && call.submit) await element.press('Enter', ACTION);
    }
    await sleep(SETTLE_MS.reaction);
    await page.waitForLoadState('load', { timeout: SETTLE_MS.load }).catch(ignore);
  }

  /** A link or a script can take a tab to an address that `open` refuses. */
  #checkAddress(page: Page): void {
    const url = page.url();
    if (url === EMPTY_PAGE) return;
    if (!ERROR_PAGE.test(url)) return void checkedUrl(url);
    const { url: failed } = this.tabs.visitOf(page);
    if (failed) checkedUrl(failed);
    throw new Error('The page has failed to load. Call `open` to try again.');
  }

  /** Otherwise the agent would find only an empty tab. */
  #checkPopups(popups: Page[], trace: Trace): void {
    for (const popup of popups) {
      const { url = '' } = this.tabs.visitOf(popup);
      const refusal = refusalOf(url);
      if (!refusal) continue;
      trace.url = url;
      throw new CallError('host_not_allowed', `The action has succeeded and opened a new tab, but ${refusal}`);
    }
  }

  async #describe(page: Page): Promise<string> {
    if (page.isClosed()) return `The tab has closed.\n${await this.#listTabs({})}`;
    const [snapshot, title] = [await snapshotOf(page), await page.title()];
    this.#checkAddress(page);
    const { size } = await this.tabs.list();
    const others = size > 1 ? [`You have ${size} tabs, which the tool \`tabs\` lists.`] : [];
    return [`URL: ${page.url()}`, `Title: ${title}`, ...others, ...this.tabs.takeDialogs(), '', snapshot].join('\n');
  }

  async #screenshot(page: Page): Promise<Buffer> {
    const advice = 'No screenshot can be taken: use `read`.';
    await this.#refuseCredentials(page, advice);
    const picture = await page.screenshot({ ...ACTION, type: 'jpeg', scale: 'css' });
    // The page may have changed meanwhile.
    await this.#refuseCredentials(page, advice);
    this.#checkAddress(page);
    return picture;
  }

  async #refuseCredentials(page: Page, advice: string): Promise<void> {
    const textOf = async (frame: Frame) =>
      (await ask<string>(frame, READ_TEXT)) ?? Promise.reject(new Error('The page is busy or loading. Try again.'));
    // A frame without an address has not begun to load, and would never respond.
    const frames = page.frames().filter((frame) => frame.url());
    const texts = await Promise.all(frames.map(textOf));
    const withoutLinks = (await snapshotOf(page)).replace(/^ *- \/url: .*$/gm, '');
    if ((await this.secrets.redactor([page])).finds(checkedSize([...texts, withoutLinks].join('\n')))) {
      throw new CallError('credential_shown', `The page shows a credential. ${advice}`);
    }
  }

  async #listTabs({ select, close }: { select?: number; close?: number }): Promise<string> {
    if (select) await this.tabs.select(select);
    if (close) await this.tabs.close(close);
    const current = await this.tabs.current();
    const lines = [...(await this.tabs.list())].map(([page, number]) => {
      const address = originOf(page.url()).length > 0 ? page.url() : 'no web page';
      return `${number}: ${address}${page === current ? ' (current)' : ''}`;
    });
    return lines.join('\n');
  }
}

function checkedSize(text: string): string {
  if (text.length <= MAX_PAGE_CHARACTERS) return text;
  throw new Error(`The page has more than ${MAX_PAGE_CHARACTERS} characters. Open a smaller one.`);
}

async function snapshotOf(page: Page): Promise<string> {
  return checkedSize(await page.ariaSnapshot({ ...ACTION, mode: 'ai' }));
}

function partOf(text: string, offset: number): string {
  const end = offset + MAX_RESULT_CHARACTERS;
  const rest = end < text.length ? `\n[${text.length - end} more characters: call \`read\` with offset ${end}]` : '';
  return text.slice(offset, end) + rest;
}
