import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { api, data } from '../api/client';
import { Badge, CopyBlock, Loaded, Notice, Page, plural, Section, Stat, Table, useNow } from '../ui';
import { backupFindings } from './backup-findings';
import { fewestReplicas, isLed, moving, nodesOf, shardCount, versions, type Cluster, type Region } from './cluster';
import { findings, type Finding } from './findings';
import { metricFindings } from './metric-findings';
import { useBackups, useCluster } from './queries';

/** A finding with its advice. */
export function FindingNotice({ tone, title, advice, command }: Finding) {
  return (
    <Notice tone={tone} title={title}>
      <div className="stack">
        {advice}
        {command && <CopyBlock text={command} />}
      </div>
    </Notice>
  );
}

function Findings({ cluster, isFresh }: { cluster: Cluster; isFresh: boolean }) {
  const metrics = useQuery({
    queryKey: ['metrics'],
    queryFn: async () => metricFindings(await data(api.GET('/metrics', { parseAs: 'text' })), Date.now() / 1000),
    refetchInterval: 10_000,
  });
  const backups = useBackups();
  const now = useNow() / 1000;
  const found = findings(cluster, [
    ...(metrics.data ?? []),
    ...(backups.data ? backupFindings(backups.data, now) : []),
  ]);
  return (
    <div className="stack" aria-busy={metrics.isPending || backups.isPending}>
      {isFresh && metrics.isSuccess && backups.isSuccess && found.every(({ tone }) => tone === 'info') && (
        <Notice tone="ok" title="No problem found">
          Every node answers, and every shard has a leader and all its replicas.
        </Notice>
      )}
      {found.map((finding) => (
        <FindingNotice key={finding.title} {...finding} />
      ))}
      {isFresh && backups.error && (
        <Notice tone="warn" title="Backups are not checked">
          {backups.error.message}
        </Notice>
      )}
      {isFresh && metrics.error && (
        <Notice tone="warn" title="Certificates and damage are not checked">
          /metrics has failed: {metrics.error.message}
        </Notice>
      )}
    </div>
  );
}

function Figures({ cluster }: { cluster: Cluster }) {
  const { nodes, placement = [] } = cluster;
  return (
    <div className="stats">
      <Stat label="Nodes that answer" value={`${nodes.filter((node) => node.reachable).length} of ${nodes.length}`}>
        <Link to="/nodes">All nodes</Link>
      </Stat>
      <Stat
        label="Groups with a leader"
        value={`${placement.filter((group) => isLed(cluster, group)).length} of ${placement.length}`}
      >
        <Link to="/shards">Shard map</Link>
      </Stat>
      <Stat label="Moves" value={moving(cluster).length}>
        in progress
      </Stat>
      <Stat label="Version" value={versions(cluster).join(', ') || '—'}>
        writes format {cluster.format}
      </Stat>
    </div>
  );
}

function Regions({ cluster }: { cluster: Cluster }) {
  const answering = (region: Region) => nodesOf(cluster, region).filter((node) => node.reachable).length;
  function state(region: Region) {
    if (region.standing === 'lost') return <Badge tone="bad">lost</Badge>;
    if (!answering(region)) return <Badge tone="bad">no answer</Badge>;
    if (region.standing !== 'well') return <Badge tone="info">{region.standing}</Badge>;
    if (
      answering(region) === nodesOf(cluster, region).length &&
      fewestReplicas(cluster, region) < (region.replicas ?? 0)
    )
      return <Badge tone="warn">well, but few replicas</Badge>;
    return answering(region) < nodesOf(cluster, region).length ? (
      <Badge tone="warn">degraded</Badge>
    ) : (
      <Badge tone="ok">well</Badge>
    );
  }
  return (
    <Table
      label="Regions"
      rows={cluster.regions ?? []}
      rowKey={(region) => region.region}
      columns={[
        { title: 'Region', cell: (region) => <strong>{region.name}</strong> },
        { title: 'State', cell: state },
        {
          title: 'Nodes up',
          kind: 'number',
          cell: (region) => `${answering(region)} of ${nodesOf(cluster, region).length}`,
        },
        { title: 'Shards', kind: 'number', cell: shardCount },
        {
          title: 'Replicas',
          kind: 'number',
          cell: (region) => `${fewestReplicas(cluster, region)} of ${region.replicas || '?'}`,
        },
        {
          title: 'Was lost',
          kind: 'number',
          wideOnly: true,
          cell: ({ losses }) => (losses ? plural(losses, 'time') : 'never'),
        },
      ]}
    />
  );
}

/** The first page: what is wrong, and what to do. */
export function HealthPage() {
  const query = useCluster();
  return (
    <Page
      title="Health"
      description={query.data && `Cluster ${query.data.cluster.slice(0, 8)}, as node ${query.data.node} sees it`}
    >
      <Loaded query={query}>
        {(cluster) => (
          <>
            <Findings cluster={cluster} isFresh={!query.error} />
            <Figures cluster={cluster} />
            <Section title="Regions">
              <Regions cluster={cluster} />
            </Section>
          </>
        )}
      </Loaded>
    </Page>
  );
}
