import type { Schema } from '../api/client';
import { Badge, bytes, count, Empty, Loaded, Notice, Page, Section, Table, Time, useNow } from '../ui';
import { backupFindings, failedSteps } from './backup-findings';
import { FindingNotice } from './health';
import { useBackups } from './queries';

function nextRun({ to, due, runs }: Schema<'BackupStatus'>, nowSeconds: number) {
  if (!to) return 'this node has no backup.to, so it runs none';
  if (runs.running) return `node ${runs.node} is running one now`;
  if (!due || due <= nowSeconds) return 'the next one is due now';
  return (
    <>
      the next one is due <Time at={due * 1000} />
    </>
  );
}

function Sets({ runs }: { runs: Schema<'BackupRuns'> }) {
  return (
    <Section title="Stored backups" description={`In ${runs.to} after the last run, up to the newest 100.`}>
      <Table
        label="Backups"
        rows={[...runs.sets].reverse()}
        rowKey={({ set }) => set}
        empty={<Empty title="No backup yet" />}
        columns={[
          { title: 'Set', cell: ({ set }) => <code>{set}</code> },
          { title: 'Began', cell: ({ time }) => <Time at={time} exact /> },
          {
            title: 'State',
            cell: ({ whole }) => <Badge tone={whole ? 'ok' : 'bad'}>{whole ? 'whole' : 'not whole'}</Badge>,
          },
          { title: 'Cluster', wideOnly: true, cell: ({ cluster }) => cluster.slice(0, 8) || '—' },
          { title: 'Sessions', kind: 'number', cell: ({ sessions }) => count(sessions) },
          { title: 'Size', kind: 'number', cell: (summary) => bytes(summary.bytes) },
        ]}
      />
    </Section>
  );
}

function Backups({ status }: { status: Schema<'BackupStatus'> }) {
  const now = useNow() / 1000;
  const { to, runs } = status;
  if (!to && !runs.to) {
    return (
      <Empty title="Scheduled backups are not set up">
        Set <code>backup.to</code> to a bucket or a shared folder, and restart the nodes one at a time: see
        docs/operate/back-up.md.
      </Empty>
    );
  }
  const found = to ? backupFindings(status, now) : failedSteps(runs);
  const verified = runs.verify.lastSuccess;
  return (
    <>
      <div className="stack">
        <Notice tone={to && verified && !found.length ? 'ok' : 'neutral'}>
          {verified ? (
            <>
              The last verified backup began <Time at={verified * 1000} />
            </>
          ) : (
            'No backup is verified yet'
          )}
          ; {nextRun(status, now)}.
        </Notice>
        {found.map((finding) => (
          <FindingNotice key={finding.title} {...finding} />
        ))}
      </div>
      {runs.to && <Sets runs={runs} />}
    </>
  );
}

/** The state of the scheduled backups, and the sets in their place. */
export function BackupsPage() {
  const query = useBackups();
  return (
    <Page title="Backups" description="What the cluster creates, verifies and prunes by its schedule.">
      <Loaded query={query}>{(status) => <Backups status={status} />}</Loaded>
    </Page>
  );
}
