import { Badge, Loaded, Page, Section, Table } from '../ui';
import { arriving, departing, groupsOf, isLed, isStore, moving, nodesOf, shardCount, splitting } from './cluster';
import type { Cluster, Group, Node, Region } from './cluster';
import { useCluster } from './queries';

const nodeNames = (ids: number[]) => ids.map((id) => `Node ${id}`).join(', ') || '—';

function Replica({ group, node }: { group: Group; node: Node }) {
  if (arriving(group).includes(node.id)) return <Badge tone="warn">arriving</Badge>;
  if (!group.replicas.includes(node.id)) return null;
  if (!node.reachable) return <Badge tone="bad">no answer</Badge>;
  if (group.leader === node.id) return <span className="badge leader">leader</span>;
  return departing(group).includes(node.id) ? <Badge tone="warn">leaving</Badge> : <Badge>follower</Badge>;
}

function GroupMap({
  title,
  description,
  cluster,
  groups,
  nodes,
}: {
  title: string;
  description?: string;
  cluster: Cluster;
  groups: Group[];
  nodes: Node[];
}) {
  const name = (group: Group) => (
    <>
      <code>{group.group}</code> {!isLed(cluster, group) && <Badge tone="bad">no leader</Badge>}
    </>
  );
  return (
    <Section title={title} description={description}>
      <div className="shard-map">
        <Table
          label={title}
          keepColumns
          rows={groups}
          rowKey={({ group }) => group}
          columns={[
            { title: 'Group', cell: name },
            ...nodes.map((node) => ({
              title: `Node ${node.id}`,
              cell: (group: Group) => <Replica group={group} node={node} />,
            })),
          ]}
        />
      </div>
    </Section>
  );
}

function SplitState({ region }: { region: Region }) {
  const { splitting: split, split_obstacle: obstacle } = region;
  if (!split) return obstacle ? `The next split waits while ${obstacle}.` : 'The next split is due.';
  const shard = (number: number) => <code>{`r${region.region}-s${number}`}</code>;
  return (
    <>
      {shard(split.parent)} gives half of its slots to {shard(split.child)} <Badge tone="info">{split.step}</Badge>
    </>
  );
}

function Splits({ regions }: { regions: Region[] }) {
  return (
    <Section title="Splits in progress" description="A region splits one shard at a time, while it serves.">
      <Table
        label="Splits"
        rows={regions}
        rowKey={({ region }) => region}
        columns={[
          { title: 'Region', cell: ({ name }) => <strong>{name}</strong> },
          { title: 'Shards', kind: 'number', cell: shardCount },
          { title: 'Now', cell: (region) => <SplitState region={region} /> },
        ]}
      />
    </Section>
  );
}

function Maps({ cluster }: { cluster: Cluster }) {
  const meta = cluster.placement?.find(({ group }) => group === 'meta');
  const records = cluster.placement?.filter(({ group }) => group.startsWith('records-')) ?? [];
  const moves = moving(cluster);
  const splits = splitting(cluster);
  return (
    <>
      {splits.length > 0 && <Splits regions={splits} />}
      <Section title="Moves in progress" description={!moves.length && 'None. Every replica is where it should be.'}>
        {moves.length > 0 && (
          <Table
            label="Moves"
            keepColumns
            rows={moves}
            rowKey={({ group }) => group}
            columns={[
              { title: 'Group', cell: ({ group }) => <code>{group}</code> },
              { title: 'From', cell: (group) => nodeNames(departing(group)) },
              { title: 'To', cell: (group) => nodeNames(arriving(group)) },
              { title: 'Led by', cell: ({ leader }) => nodeNames(leader ? [leader] : []) },
            ]}
          />
        )}
      </Section>
      {cluster.regions?.map((region) => (
        <GroupMap
          key={region.region}
          title={`Region ${region.name}`}
          cluster={cluster}
          groups={groupsOf(cluster, region)}
          nodes={nodesOf(cluster, region).filter(isStore)}
        />
      ))}
      {meta && (
        <GroupMap
          title="Meta group"
          description="It holds the nodes, tenants and plans of all regions."
          cluster={cluster}
          groups={[meta]}
          nodes={cluster.nodes.filter(({ id }) => meta.replicas.includes(id) || meta.target_replicas.includes(id))}
        />
      )}
      {records.length > 0 && (
        <GroupMap
          title="Record groups"
          description="They hold the tenants' names, API keys, ledgers and audit logs."
          cluster={cluster}
          groups={records}
          nodes={cluster.nodes.filter(({ id }) =>
            records.some((group) => [...group.replicas, ...group.target_replicas].includes(id)),
          )}
        />
      )}
    </>
  );
}

/** Which node has and leads which shard, and what moves or splits. */
export function ShardsPage() {
  return (
    <Page title="Shards" description="Which node has a replica of each group, and which one leads it.">
      <Loaded query={useCluster()}>{(cluster) => <Maps cluster={cluster} />}</Loaded>
    </Page>
  );
}
