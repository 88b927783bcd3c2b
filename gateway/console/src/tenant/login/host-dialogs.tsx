import { useState } from 'react';
import { api, type Schema } from '../../api/client';
import { ActionDialog, CheckField, Notice, TextField } from '../../ui';
import { about, changeHosts } from './queries';

interface Props {
  id: string;
  onClose: () => void;
}

/** Why a refusal is no reason to allow a host. */
export const REFUSED_CAUTION =
  'A page can ask for any host, also to send your data there. Allow only hosts that you know and that agents need.';

const PROPOSALS = [
  { reason: 'site', title: 'The login’s own sites', hint: 'A name that starts with *. covers all subdomains.' },
  {
    reason: 'sign_in',
    title: 'Contacted during the sign-in',
    hint: 'Agents usually need no identity provider or tracker.',
  },
];

/** Creates a list or adds to it, from the server's proposals and typed hosts. */
export function AddHostsDialog({ id, hosts, onClose }: Props & { hosts: Schema<'Hosts'> }) {
  const isNew = !hosts.allowed;
  const ownSites = hosts.proposed.filter(({ reason }) => reason === 'site').map(({ host }) => host);
  // A site that an existing list lacks may have been left out on purpose.
  const [ticked, setTicked] = useState(isNew ? ownSites : []);
  const [typed, setTyped] = useState('');
  const add = [...ticked, ...(typed.match(/[^\s,]+/g) ?? [])];
  const tick = (host: string, isOn: boolean) =>
    setTicked(isOn ? [...ticked, host] : ticked.filter((other) => other !== host));
  return (
    <ActionDialog
      title={isNew ? 'Create a list of allowed hosts' : 'Add allowed hosts'}
      submit="Allow hosts"
      disabled={!add.length}
      action={() => changeHosts(id, { add, mayCreate: isNew })}
      onClose={onClose}
    >
      {isNew && <p>All other hosts are then refused, also in browsers that are running now.</p>}
      {PROPOSALS.map(({ reason, title, hint }) => {
        const proposed = hosts.proposed.filter((proposal) => proposal.reason === reason);
        if (!proposed.length) return null;
        return (
          <div key={reason} className="stack" role="group" aria-label={title}>
            <div>
              <h3>{title}</h3>
              <small>{hint}</small>
            </div>
            {proposed.map(({ host }) => (
              <CheckField key={host} label={host} value={ticked.includes(host)} onChange={(isOn) => tick(host, isOn)} />
            ))}
          </div>
        );
      })}
      <TextField
        label="Other hosts"
        hint="Names or IP addresses, separated by commas."
        placeholder="api.shop.example, *.cdn.example"
        value={typed}
        onChange={setTyped}
      />
    </ActionDialog>
  );
}

/** Allows a refused host. It asks first, because a new refusal can move the rows just before a click. */
export function AllowDialog({ id, host, onClose }: Props & { host: string }) {
  return (
    <ActionDialog
      title={`Allow ${host}?`}
      submit="Allow host"
      action={() => changeHosts(id, { add: [host] })}
      onClose={onClose}
    >
      <Notice tone="warn">{REFUSED_CAUTION}</Notice>
    </ActionDialog>
  );
}

/** Removes the whole list, after a question. */
export function DropListDialog({ id, onClose }: Props) {
  return (
    <ActionDialog
      title="Drop the list of allowed hosts?"
      submit="Drop list"
      danger
      action={() => api.DELETE('/api/v2/sessions/{id}/hosts', about(id))}
      onClose={onClose}
    >
      <p>The login’s hosted browsers can then reach every host, and keys with the role agent can no longer use it.</p>
    </ActionDialog>
  );
}
