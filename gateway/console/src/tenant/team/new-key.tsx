import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { ActionDialog, Button, CheckField, plural, SelectField, TextField } from '../../ui';
import { useHasBrowsers } from '../browsers/queries';
import { useTenant } from '../queries';
import { useShowSecret } from '../secret';
import { RoleField, type Role } from './access';

/** Returns a function that shows a new key's text. */
export function useShowKey() {
  const showSecret = useShowSecret();
  return ({ name, key, role, missing }: Schema<'MadeKey'>) =>
    showSecret({
      title: 'Your new API key',
      secret: key,
      note: (
        <>
          Give the key <strong>{name}</strong> to your agent as <code>PSP_API_KEY</code>.
          {role === 'agent' &&
            ' An MCP client sends it as a bearer token, to the address on a login’s tab Agent calls.'}
          {missing.length > 0 && ` ${plural(missing.length, 'node')} did not answer, and will learn of it later.`}
        </>
      ),
    });
}

function memberHint(role: Role): string {
  return role === 'agent'
    ? 'It works only while the member has the role member or owner, and ends when the member is removed.'
    : "It permits no more than the member's role, and ends when the member is removed.";
}

function NewKeyDialog({ onClose }: { onClose: () => void }) {
  const members = useTenant().data?.members ?? [];
  const hasBrowsers = useHasBrowsers();
  const [name, setName] = useState('');
  const [role, setRole] = useState<Role>('member');
  const [chosenScope, setScope] = useState('');
  const [scopeText, setScopeText] = useState('');
  const [member, setMember] = useState('');
  const [days, setDays] = useState('');
  const [noDelete, setNoDelete] = useState(false);
  const [addresses, setAddresses] = useState('');
  const scope = role === 'billing' ? '' : chosenScope;
  const body: Schema<'KeyInput'> = {
    name: name.trim(),
    role,
    tag: scope === 'tag' ? scopeText.trim() : undefined,
    prefix: scope === 'prefix' ? scopeText.trim() : undefined,
    member: member || undefined,
    expiresInSeconds: days ? Number(days) * 86_400 : undefined,
    noDelete: role === 'member' && noDelete,
    // Without ranges the field is left out, because an older node refuses it.
    addresses: addresses.match(/[^\s,]+/g) ?? undefined,
  };
  return (
    <ActionDialog
      title="Create an API key"
      submit="Create key"
      action={() => data(api.POST('/api/v2/keys', { body }))}
      onDone={useShowKey()}
      onClose={onClose}
    >
      <TextField label="Name" hint="A login's history shows it." required value={name} onChange={setName} />
      <RoleField value={role} onChange={setRole} offersAgent={hasBrowsers} />
      {role === 'member' && <CheckField label="Cannot delete or erase" value={noDelete} onChange={setNoDelete} />}
      {role !== 'billing' && (
        <SelectField
          label="Access"
          value={scope}
          onChange={setScope}
          options={[
            ['', 'All logins'],
            ['tag', 'Logins with a tag'],
            ['prefix', 'Logins whose name has a prefix'],
          ]}
        />
      )}
      {scope && (
        <TextField
          label={scope === 'tag' ? 'Tag' : 'Prefix'}
          placeholder={scope === 'tag' ? 'ci' : 'ci.*'}
          required
          value={scopeText}
          onChange={setScopeText}
        />
      )}
      {members.length > 0 && (
        <SelectField
          label="Belongs to"
          hint={member && memberHint(role)}
          value={member}
          onChange={setMember}
          options={[['', 'No member'], ...members.map(({ name }) => [name, name] as const)]}
        />
      )}
      <TextField
        label="IP addresses"
        hint="Addresses or ranges, separated by commas. Leave it empty to allow all."
        placeholder="203.0.113.7, 10.0.0.0/8"
        value={addresses}
        onChange={setAddresses}
      />
      <SelectField
        label="Expires"
        value={days}
        onChange={setDays}
        options={[
          ['', 'Never'],
          ...[1, 7, 30, 90, 365].map((days) => [String(days), `In ${plural(days, 'day')}`] as const),
        ]}
      />
    </ActionDialog>
  );
}

/** Creates an API key, and shows it once. */
export function NewKeyButton() {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant="primary" onClick={() => setOpen(true)}>
        New key
      </Button>
      {isOpen && <NewKeyDialog onClose={() => setOpen(false)} />}
    </>
  );
}
