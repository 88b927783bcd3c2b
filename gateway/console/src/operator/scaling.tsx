import { useQuery } from '@tanstack/react-query';
import { api, data, type Schema } from '../api/client';
import { hasCode } from '../api/error';
import { count, Empty, Loaded, Meter, Notice, Page, Section, Stat, Table } from '../ui';
import { useCluster } from './queries';

function Wish({ label, verdict: { present, wanted, reason } }: { label: string; verdict: Schema<'Verdict'> }) {
  return (
    <Stat label={label} value={wanted === present ? `Keep ${present}` : `From ${present} to ${wanted}`}>
      {reason}
    </Stat>
  );
}

const share = (title: string, field: 'cpu' | 'memory' | 'disk') => ({
  title,
  cell: ([id, { [field]: thousandths = 0 }]: [string, Schema<'Load'>]) => (
    <div className="load-share">
      {Math.floor(thousandths / 10)}%
      <Meter label={`${title} of node ${id}`} value={thousandths} max={1000} />
    </div>
  ),
});

function Decision({ scale }: { scale: Schema<'ScaleStatus'> }) {
  return (
    <>
      <div className="columns">
        <Wish label="Nodes" verdict={scale.nodes} />
        <Wish label="Edges" verdict={scale.edges} />
      </div>
      <Notice tone="neutral">
        Node {scale.decider} decides.{' '}
        {scale.provider === 'none'
          ? 'It only reports: set scale.provider to let it start and stop nodes.'
          : `It starts and stops nodes with the provider ${scale.provider}.`}
      </Notice>
      <Section title="Load">
        <Table
          label="Load"
          rows={Object.entries(scale.load ?? {})}
          rowKey={([id]) => id}
          empty={<Empty title="No node has reported its load yet" />}
          columns={[
            { title: 'Node', cell: ([id]) => <strong>Node {id}</strong> },
            share('Processor', 'cpu'),
            share('Memory', 'memory'),
            share('Disk', 'disk'),
            { title: 'Requests/s', kind: 'number', cell: ([, load]) => count(load.requests ?? 0) },
          ]}
        />
      </Section>
    </>
  );
}

function undecided(error: unknown): null {
  if (!hasCode(error, 'unavailable')) throw error;
  return null;
}

/** What the autoscaler of the answering node's region wants, and why. */
export function ScalingPage() {
  const query = useQuery({
    queryKey: ['scale'],
    queryFn: () => data(api.GET('/admin/v1/scale')).catch(undecided),
    refetchInterval: 5000,
  });
  const cluster = useCluster().data;
  const name = cluster?.regions?.find(({ region }) => region === cluster.region)?.name;
  return (
    <Page
      title="Scaling"
      description={`What the autoscaler wants for ${name ? `region ${name}` : 'this region'}, and why.`}
    >
      {query.data === null && !query.error ? (
        <Empty title="No node decides now">
          The leader of the region’s directory decides, some seconds after its election. This page goes on asking.
        </Empty>
      ) : (
        <Loaded query={query}>{(scale) => scale && <Decision scale={scale} />}</Loaded>
      )}
    </Page>
  );
}
