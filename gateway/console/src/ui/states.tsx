import { useState, type ReactNode } from 'react';
import { ApiError } from '../api/error';
import type { Tone } from './badge';
import { Button } from './form';
import { Icon } from './icon';
import { forPeople } from './wording';

const ICONS = { ok: 'check', warn: 'alert', bad: 'alert', info: 'info', neutral: 'info' } as const;

/** A message that stands out from the page. */
export function Notice({
  tone = 'info',
  title,
  action,
  children,
}: {
  tone?: Tone;
  title?: string;
  action?: ReactNode;
  children?: ReactNode;
}) {
  return (
    <div className={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={ICONS[tone]} />
      <div className="notice-text">
        {title && <strong>{title}</strong>}
        {children && <div>{children}</div>}
      </div>
      {action}
    </div>
  );
}

/** Says that there is nothing, and what to do about it. */
export function Empty({ title, action, children }: { title: string; action?: ReactNode; children?: ReactNode }) {
  return (
    <div className="empty">
      <strong>{title}</strong>
      {children && <div className="muted">{children}</div>}
      {action && <div className="row">{action}</div>}
    </div>
  );
}

/** Holds the place of an answer. */
export function Loading() {
  return (
    <div className="loading" role="status" aria-busy="true" aria-label="Loading">
      <div />
      <div />
      <div />
    </div>
  );
}

/** A text of the server as a sentence, with its `names` as code. */
export function Message({ text }: { text: string }) {
  const parts = forPeople(text)
    .replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase())
    .split(/`([^`]+)`/);
  return parts.map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));
}

function headline(error: ApiError): string | undefined {
  if (error.outcomeUnknown) return 'This may have been applied. Check before you repeat it.';
  if (error.regionsAway.length) return `A region is away: ${error.regionsAway.join(', ')}`;
  if (error.status === 403) return 'Not allowed';
  if (error.body.limitName === 'ceilingMicroDollars') return 'The account’s ceiling is reached';
  if (error.body.code === 'card_required') return 'A working card is needed';
  if (error.body.code === 'payment_overdue') return 'A payment is overdue';
  if (error.body.code === 'account_closing') return 'This account is closing';
  if (error.body.code === 'upgrading') return 'This needs the cluster’s upgrade to be complete';
  if (error.status === 402 || error.status === 429) return 'A limit is reached';
  return error.isTransient ? 'The cluster is not available right now' : undefined;
}

/** Says why something has failed. It shows nothing without an error. */
export function ErrorNotice({ error, retry }: { error: unknown; retry?: () => unknown }) {
  if (!(error instanceof Error)) return null;
  const action = retry && <RetryButton retry={retry} />;
  if (!(error instanceof ApiError))
    return (
      <Notice tone="bad" action={action}>
        {error.message}
      </Notice>
    );
  return (
    <Notice tone="bad" title={headline(error)} action={error.isTransient && action}>
      <Message text={error.message} />
      {error.body.details && <small>{error.body.details}</small>}
      {error.status >= 500 && error.body.requestId && <small>Request {error.body.requestId}</small>}
    </Notice>
  );
}

/** A query's error. A query without data forgets it during each refetch, and this keeps it until the answer. */
export function useLastError({ data, error, isFetched }: { data: unknown; error: Error | null; isFetched?: boolean }) {
  const [last, setLast] = useState(error);
  const shown = error ?? (data === undefined && isFetched ? last : null);
  if (shown !== last) setLast(shown);
  return shown;
}

function RetryButton({ retry }: { retry: () => unknown }) {
  const [isBusy, setBusy] = useState(false);
  function run() {
    setBusy(true);
    void Promise.resolve(retry()).finally(() => setBusy(false));
  }
  return (
    <Button busy={isBusy} onClick={run}>
      Try again
    </Button>
  );
}

interface LoadedProps<Data> {
  query: { data: Data | undefined; error: Error | null; isFetched?: boolean; refetch: () => unknown };
  children: (data: Data) => ReactNode;
}

/** Shows a query's answer, or why there is none. During an outage, the last answer stays with a warning. */
export function Loaded<Data>({ query, children }: LoadedProps<Data>) {
  const { data, refetch } = query;
  const error = useLastError(query);
  const isTransient = error instanceof ApiError && error.isTransient;
  if (error && (data === undefined || !isTransient)) return <ErrorNotice error={error} retry={refetch} />;
  if (data === undefined) return <Loading />;
  return (
    <>
      {error && (
        <Notice tone="warn" title="This may be out of date" action={<RetryButton retry={refetch} />}>
          <Message text={error.message} />
        </Notice>
      )}
      {children(data)}
    </>
  );
}
