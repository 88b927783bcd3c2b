import { useState } from 'react';
import { api } from '../api/client';
import { ActionDialog, Button, Notice, plural } from '../ui';
import { drainProgress, isStore, type Cluster, type Node } from './cluster';

function Consequences({ cluster, node }: { cluster: Cluster; node: Node }) {
  const { leads, moving, staying, needed } = drainProgress(cluster, node);
  const isAlone =
    isStore(node) &&
    !cluster.nodes.some(
      (other) => other.id !== node.id && isStore(other) && other.region === node.region && other.phase === 'active',
    );
  if (isAlone)
    return (
      <Notice tone="warn">
        No other node of its region could lead, so expect a refusal. First add or undrain one.
      </Notice>
    );
  return (
    <>
      <p>
        {plural(leads, 'leadership')} and {plural(moving, 'replica')} move to other nodes. The node refuses no request,
        but <code>/readyz</code> answers 503, also after a restart. A restart alone needs no drain.
      </p>
      {staying > 0 && (
        <Notice tone="warn" title={`No other node can take ${plural(staying, 'replica')}`}>
          {needed
            ? `Do not stop it: ${plural(needed, 'group')} would have no majority.`
            : 'These groups have one copy less while it is stopped.'}
        </Notice>
      )}
    </>
  );
}

/** Drains or undrains a node after a question. The guards are the server's, as for `pspd node drain`. */
export function DrainButton({ cluster, node }: { cluster: Cluster; node: Node }) {
  // An open question keeps its meaning when the node's phase changes.
  const [asked, setAsked] = useState<'Drain' | 'Undrain'>();
  const offered = node.phase === 'active' ? 'Drain' : 'Undrain';
  const request = { params: { path: { node: node.id } } };
  return (
    <>
      {node.phase !== 'leaving' && (
        <Button aria-label={`${offered} node ${node.id}`} onClick={() => setAsked(offered)}>
          {offered}
        </Button>
      )}
      {asked && (
        <ActionDialog
          title={`${asked} node ${node.id}?`}
          submit={asked}
          action={() => api.POST(`/admin/v1/nodes/{node}/${asked === 'Drain' ? 'drain' : 'undrain'}`, request)}
          onClose={() => setAsked(undefined)}
        >
          {asked === 'Drain' ? (
            <Consequences cluster={cluster} node={node} />
          ) : (
            <p>It gets its share of replicas and leaderships again.</p>
          )}
        </ActionDialog>
      )}
    </>
  );
}
