// What follows from one node's view of the cluster.

import type { Schema } from '../api/client';

/** One node's view. */
export type Cluster = Schema<'ClusterStatus'>;
/** A node in that view. */
export type Node = Schema<'NodeStatus'>;
/** A region in that view. */
export type Region = Schema<'RegionStatus'>;
/** Where a Raft group is, and where it should be. */
export type Group = Schema<'GroupPlacement'>;

/** Whether the node holds replicas. An edge does not. */
export const isStore = (node: Node) => node.role !== 'edge';

/** Whether the group holds sessions: it is neither the meta group nor a directory. */
export const isShard = (group: Group) => group.group.includes('-s');

/** The nodes and edges of a region. */
export const nodesOf = (cluster: Cluster, { region }: Region) => cluster.nodes.filter((node) => node.region === region);

/** The shards and the directory of a region. */
export const groupsOf = ({ placement = [] }: Cluster, { region }: Region) =>
  placement.filter(({ group }) => group.startsWith(`r${region}-`));

/** The fewest replicas that a shard of the region has. */
export function fewestReplicas(cluster: Cluster, region: Region): number {
  const shards = groupsOf(cluster, region).filter(isShard);
  return shards.length && Math.min(...shards.map((shard) => shard.replicas.length));
}

/** The region's number of shards, as in `6`, or `7, growing to 24` while more are wanted. */
export const shardCount = ({ shards, wanted_shards: wanted = 0 }: Region) =>
  wanted > shards ? `${shards}, growing to ${wanted}` : `${shards}`;

/** The regions in which a split is under way or wanted. */
export const splitting = ({ regions = [] }: Cluster) =>
  regions.filter((region) => region.splitting || (region.wanted_shards ?? 0) > region.shards);

/** The nodes that are still to get a replica of the group. */
export const arriving = (group: Group) => group.target_replicas.filter((id) => !group.replicas.includes(id));

/** The nodes that are still to give theirs up. */
export const departing = (group: Group) => group.replicas.filter((id) => !group.target_replicas.includes(id));

/** The groups of which a replica is still to be added or removed. */
export const moving = ({ placement = [] }: Cluster) =>
  placement.filter((group) => arriving(group).length + departing(group).length > 0);

const answers = (cluster: Cluster, id?: number | null) =>
  cluster.nodes.some((node) => node.id === id && node.reachable);

/** Whether most of the group's voters answer, not counting the node `without`. */
export const hasMajority = (cluster: Cluster, { replicas }: Group, without?: number) =>
  replicas.filter((id) => id !== without && answers(cluster, id)).length * 2 > replicas.length;

/** Whether the group can take writes. A node goes on naming a leader that has died or lost its majority. */
export const isLed = (cluster: Cluster, group: Group) => answers(cluster, group.leader) && hasMajority(cluster, group);

/**
 * What is left of a drain, counted as `pspd node drain --wait` does. `staying` replicas have no other node to go to.
 * `needed` counts the groups that would have no majority if the node stopped now.
 */
export function drainProgress(cluster: Cluster, node: Node) {
  const held = (cluster.placement ?? []).filter((group) => group.replicas.includes(node.id));
  const takers = cluster.nodes.filter(
    (other) => isStore(other) && other.phase === 'active' && !other.lost && !other.disk_short,
  );
  const canMove = (group: Group) =>
    !group.target_replicas.includes(node.id) ||
    takers.some(({ id, region }) => (region === node.region || group.group === 'meta') && !group.replicas.includes(id));
  const movable = held.filter(canMove).length;
  return {
    leads: held.filter((group) => group.leader === node.id).length,
    moving: movable,
    staying: held.length - movable,
    needed: held.filter((group) => !hasMajority(cluster, group, node.id)).length,
  };
}

/** The known versions of the nodes' programs. */
export const versions = ({ nodes }: Cluster) => [...new Set(nodes.flatMap((node) => node.version || []))];
