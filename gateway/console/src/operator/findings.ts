// What is wrong with a cluster, and what to do. The advice is that of docs/operate/runbooks.md and docs/operate/regions.md.

import { firstFew, plural } from '../ui/format';
import {
  drainProgress,
  fewestReplicas,
  groupsOf,
  hasMajority,
  isLed,
  isStore,
  moving,
  nodesOf,
  versions,
} from './cluster';
import type { Cluster, Group, Node, Region } from './cluster';

/** With `bad`, requests fail. `warn` needs the operator. `info` is work in progress. */
export interface Finding {
  tone: 'bad' | 'warn' | 'info';
  title: string;
  advice: string;
  command?: string;
}

const names = (groups: Group[]) =>
  firstFew(
    groups.map(({ group }) => group),
    4,
  );

const isSilent = (cluster: Cluster, region: Region) =>
  !nodesOf(cluster, region).some((node) => isStore(node) && node.reachable);

function* ofRegion(cluster: Cluster, region: Region): Generator<Finding> {
  const { name, standing, replicas = 0 } = region;
  if (standing === 'lost') {
    yield {
      tone: 'bad',
      title: `Region ${name} is declared lost`,
      advice: 'Other regions serve the sessions of which they have copies. Bring its nodes back.',
    };
  } else if (standing === 'founding') {
    yield {
      tone: 'info',
      title: `Region ${name} waits for its first nodes`,
      advice: `Let them join with cluster.region = ${region.region}.`,
      command: 'pspd node join-token',
    };
  } else if (isSilent(cluster, region)) {
    yield {
      tone: 'bad',
      title: `Region ${name} does not answer`,
      advice: `Node ${cluster.node} reaches none of its nodes. Start them, or mend the link. Fail the region over only if it serves no clients and will not be back soon.`,
      command: `pspd region failover ${name}`,
    };
  } else if (standing === 'returning') {
    yield {
      tone: 'info',
      title: `Region ${name} is returning`,
      advice: 'It catches up with the other regions by itself.',
    };
  } else if (standing === 'joining' || standing === 'leaving') {
    yield {
      tone: 'info',
      title: `Region ${name} is ${standing}`,
      advice: 'This ends by itself. The leader of records-0 logs what it waits for.',
    };
  } else if (standing === 'evacuated') {
    yield {
      tone: 'info',
      title: `Region ${name} is evacuated`,
      advice: 'Its sessions move away, and it takes no new ones until you let it return.',
      command: `pspd region return ${name}`,
    };
  }
  const fewest = fewestReplicas(cluster, region);
  if (fewest && fewest < replicas) {
    yield {
      tone: 'warn',
      title: `Shards of ${name} have ${fewest} of ${replicas} replicas`,
      advice: `${fewest < 3 ? 'The failure of one node stops writes. ' : ''}Let nodes join until the region has ${replicas}.`,
      command: 'pspd node join-token',
    };
  }
}

function* ofGroups(cluster: Cluster, groups: Group[]): Generator<Finding> {
  const stuck = groups.filter((group) => !hasMajority(cluster, group));
  const electing = groups.filter((group) => hasMajority(cluster, group) && !isLed(cluster, group));
  if (stuck.length) {
    yield {
      tone: 'bad',
      title: `${plural(stuck.length, 'group has', 'groups have')} no majority`,
      advice: `No writes in ${names(stuck)}, unless only node ${cluster.node} is cut off. Start the nodes that are down, or mend the network. If their disks are gone for good, follow docs/operate/recovery.md.`,
    };
  }
  if (electing.length) {
    yield {
      tone: 'bad',
      title: `${plural(electing.length, 'group has', 'groups have')} no leader`,
      advice: `Writes wait in ${names(electing)}. An election takes moments. If this stays, check that the nodes reach each other.`,
    };
  }
}

/** How far the drain of a node that answers has come. */
export function ofDrain(cluster: Cluster, node: Node): Finding {
  const { leads, moving, staying, needed } = drainProgress(cluster, node);
  if (leads || moving) {
    return {
      tone: 'info',
      title: `Node ${node.id} is draining`,
      advice: `Keep it running: ${plural(leads, 'leadership')} and ${plural(moving, 'replica')} are still to move.`,
    };
  }
  if (needed) {
    return {
      tone: 'warn',
      title: `Node ${node.id} is drained, but must keep running`,
      advice: `Without it, ${plural(needed, 'group')} would have no majority. First start the nodes that are down, or add one.`,
    };
  }
  const fewer = `No other node can take ${plural(staying, 'replica')}: these groups have one copy less while it is stopped. `;
  return {
    tone: 'info',
    title: `Node ${node.id} is drained and can be stopped`,
    advice: `${staying ? fewer : ''}Undrain it after the maintenance.`,
  };
}

function* ofNode(cluster: Cluster, node: Node): Generator<Finding> {
  const name = `${isStore(node) ? 'Node' : 'Edge'} ${node.id}`;
  if (node.lost) {
    yield {
      tone: 'warn',
      title: `${name} is lost`,
      advice: `Start it again, or remove it. Until then, erasures, a new format and a new master key wait.${node.replicas ? ' If no other node can take its replicas, add one first.' : ''}`,
      command: `pspd node remove ${node.id} --wait`,
    };
  } else if (!node.reachable) {
    yield {
      tone: 'warn',
      title: `${name} does not answer`,
      advice: `Start it, or mend the network to ${node.peer}. If it does not start, its exit code and the last lines of its log say why.`,
    };
  } else if (node.phase === 'draining') {
    yield ofDrain(cluster, node);
  } else if (node.phase === 'retiring') {
    yield { tone: 'info', title: `${name} is retiring`, advice: 'The autoscaler drains it, and then removes it.' };
  } else if (node.phase === 'leaving') {
    yield {
      tone: 'info',
      title: `${name} is being removed`,
      advice: 'Its id is gone for good when its replicas have moved. Until then, you can keep it.',
      command: `pspd node keep ${node.id}`,
    };
  } else if (node.yielding && !node.disk_short) {
    yield {
      tone: 'warn',
      title: `${name} gives its leaderships away`,
      advice: `It stops, is too slow, has a wrong clock, or lacks the master key. ${node.admin}/readyz says which.`,
    };
  }
  if (node.reachable && node.disk_short) {
    yield {
      tone: 'warn',
      title: `${name} is short of disk space`,
      advice: 'Add space, delete sessions, or scrub and compact. Writes get 507 when no majority has room.',
      command: 'pspd node scrub && pspd node compact',
    };
  }
}

function* ofChanges(cluster: Cluster): Generator<Finding> {
  const moves = moving(cluster);
  if (moves.length) {
    yield {
      tone: 'info',
      title: `Replicas of ${plural(moves.length, 'group')} are moving`,
      advice: `If that does not end, the log of each group’s leader says what it waits for: ${names(moves)}.`,
    };
  }
  const readByAll = Math.min(...cluster.nodes.map((node) => node.newest_format ?? 0));
  if (versions(cluster).length > 1) {
    yield {
      tone: 'warn',
      title: `Nodes run different versions: ${versions(cluster).join(', ')}`,
      advice: 'Finish the upgrade, one node at a time. Wait for /readyz before the next one.',
    };
  } else if (cluster.format && cluster.nodes.length && readByAll > cluster.format) {
    yield {
      tone: 'info',
      title: `The format can be raised from ${cluster.format} to ${readByAll}`,
      advice: 'By default, the cluster raises it 24 hours after the last node’s upgrade. Then no node can go back.',
      command: 'pspd cluster upgrade',
    };
  }
}

/** All findings with those in `more`, the worst first. A silent region is one, not one for each node and group. */
export function findings(cluster: Cluster, more: Finding[] = []): Finding[] {
  const { regions = [], placement = [] } = cluster;
  const heard = regions.filter((region) => !isSilent(cluster, region));
  const groups = [
    ...placement.filter(({ group }) => group === 'meta' || group.startsWith('records-')),
    ...heard.flatMap((region) => groupsOf(cluster, region)),
  ];
  const found = [
    ...regions.flatMap((region) => [...ofRegion(cluster, region)]),
    ...ofGroups(cluster, groups),
    ...heard.flatMap((region) => nodesOf(cluster, region)).flatMap((node) => [...ofNode(cluster, node)]),
    ...ofChanges(cluster),
    ...more,
  ];
  return ['bad', 'warn', 'info'].flatMap((tone) => found.filter((finding) => finding.tone === tone));
}
