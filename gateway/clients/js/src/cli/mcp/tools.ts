// The tools of the MCP server. None of them asks the cluster for a stored value.

import type { CallToolResult, McpServer } from '@modelcontextprotocol/server';
import { z } from 'zod';
import type { PSP } from '../../client.js';
import { invalid } from '../../errors.js';
import { hostsIn } from '../../sharing/options.js';
import { HEALTHS } from '../files/list.js';
import { throwWithSimilar } from '../files/similar.js';
import { within } from '../files/within.js';
import { siteAt } from '../sites.js';
import { printable } from '../terminal.js';
import { explanationsOf } from '../why.js';
import type { LoginRequests } from './requests.js';
import { fitting, historyView, listView, statusView } from './views.js';

/** The official clients give up after 60 s. */
const CALL_LIMIT_MS = 50_000;
const MAX_WAIT_SECONDS = 45;
const MAX_ERROR_CHARACTERS = 2_000;
const MAX_EXPLANATIONS = 5;
const SILENT = 'The cluster has not answered within 50 seconds. A change may still be applied: call login_status.';

const name = z.string().max(128).describe('The name of the login, as list_logins shows it');
const site = z.string().min(1).max(2048).describe('A host or URL, such as github.com');
const sites = z.array(site).min(1).max(16).optional();
const READS = { readOnlyHint: true, openWorldHint: false };

/** Turns work into a tool's handler, which answers in time. */
function handler<Input extends object>(work: (input: Input, signal: AbortSignal) => Promise<object>) {
  return async (input: Input, { mcpReq }: { mcpReq: { signal: AbortSignal } }): Promise<CallToolResult> => {
    try {
      const working = work(input, mcpReq.signal)
        .catch((error: unknown) => throwWithSimilar('name' in input ? String(input.name) : '', error));
      const result = await within(CALL_LIMIT_MS, working);
      if (!result) throw new Error(SILENT);
      return { content: [{ type: 'text', text: printable(JSON.stringify(result)) }] };
    } catch (error) {
      const text = printable((error as Error).message).slice(0, MAX_ERROR_CHARACTERS);
      return { isError: true, content: [{ type: 'text', text }] };
    }
  };
}

async function reportLost(psp: PSP, report: { name: string; site: string; version?: string }): Promise<object> {
  const [host = ''] = hostsIn('site', [report.site]);
  const status = await psp.status(report.name);
  // The server takes a report for any site, so a misspelt one would leave the real site as it is.
  if (!Object.hasOwn(status.sites, siteAt(host))) {
    throw invalid(`The login has nothing of ${host}. Its sites: ${Object.keys(status.sites).join(', ')}.`);
  }
  const reported = await psp.report(report.name, { site: host, status: 'needs_login', version: report.version });
  const next = reported.ignored ? 'The login was renewed since that version: try it again.' : 'Call request_login.';
  return { site: reported.site, health: reported.health, ignored: reported.ignored, next };
}

/** Adds all tools to a server. `psp` is called for each use, so a wrong setting is an error that the model can tell. */
export function registerTools(server: McpServer, psp: () => PSP, requests: LoginRequests): void {
  server.registerTool('list_logins', {
    description: 'Lists the stored browser logins by name, with the health of their sites.',
    inputSchema: z.strictObject({
      nameContains: z.string().max(128).optional(),
      tag: z.string().min(1).max(256).optional(),
      site: site.optional(),
      health: z.enum(HEALTHS).optional(),
      limit: z.int().min(1).max(100).default(50),
      after: z.string().max(128).optional().describe('nextAfter of the page before'),
    }),
    annotations: READS,
  }, handler(async ({ tag, site, health, ...page }) => listView(await psp().list({ tag, site, health }), page)));

  server.registerTool('login_status', {
    description: 'Says for each site of a login whether it is logged in, and which agent has locked the login. ' +
      '`why` tells when it last worked, what ended it, and the command with which the person fixes it.',
    inputSchema: z.strictObject({ name }),
    annotations: READS,
  }, handler(async ({ name }) => ({
    ...statusView(await psp().status(name)),
    why: (await explanationsOf(name)).slice(0, MAX_EXPLANATIONS).map(({ text, command }) => ({ text, command })),
  })));

  server.registerTool('login_history', {
    description: 'Lists the versions of a login: when and by which key each was written, which sites it changed, and ' +
      'for which sites it is the last one that worked (goodFor).',
    inputSchema: z.strictObject({ name }),
    annotations: READS,
  }, handler(async ({ name }) => historyView(await psp().history(name))));

  server.registerTool('report_lost_login', {
    description: 'Reports that a site has logged you out. Other agents stop using the login, so call it only after ' +
      'the site itself has asked for a login, and not after a network error.',
    inputSchema: z.strictObject({
      name,
      site,
      version: z.string().max(128).optional().describe('The version that you used. A newer login then stays valid'),
    }),
    annotations: { destructiveHint: false, idempotentHint: true, openWorldHint: false },
  }, handler((report) => reportLost(psp(), report)));

  server.registerTool('request_login', {
    description: 'Asks the person to log in by hand. It opens a browser window for them, or returns a command that ' +
      'they run. Tell them what `next` says, then call wait_for_login. Never ask for a password or a code yourself.',
    inputSchema: z.strictObject({
      name: name.describe('The name of the login to renew, or a new name'),
      url: z.string().max(2048).describe('The page to open, on the site that you need'),
      sites: sites.describe('Further sites to save, such as that of a single sign-on'),
    }),
    annotations: { destructiveHint: true, openWorldHint: true },
  }, handler((request) => requests.open(request)));

  server.registerTool('wait_for_login', {
    description: 'Waits for the person after request_login. The status is renewed (check it at the site), ' +
      'failed or waiting. While it is waiting, call again: a person needs minutes.',
    inputSchema: z.strictObject({ name, seconds: z.int().min(0).max(MAX_WAIT_SECONDS).default(25) }),
    annotations: READS,
  }, handler(({ name, seconds }, signal) => requests.wait(name, seconds * 1000, signal)));

  server.registerTool('roll_back_login', {
    description: 'Restores an earlier login as a new version, for all agents. It helps after a logged-out state was ' +
      'saved over a good one, and not if the site has ended the login. It never restores a spent refresh token.',
    inputSchema: z.strictObject({
      name,
      to: z.string().max(128).describe('"last-good", a version of login_history, or a time such as "2h ago"'),
      sites: sites.describe('Restores only these sites'),
    }),
    annotations: { destructiveHint: true, openWorldHint: false },
  }, handler(async ({ name, to, sites }) => {
    const { version, restored, withoutGood, warnings } = await psp().rollback(name, to, { sites });
    const shown = Object.fromEntries(fitting(Object.entries(restored)));
    return { version, restored: shown, withoutGood: fitting(withoutGood), warnings: fitting(warnings) };
  }));
}
