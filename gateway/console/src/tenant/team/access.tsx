import type { Schema } from '../../api/client';
import { SelectField } from '../../ui';

/** What a key or a member may do. */
export type Role = Schema<'Role'>;

const ROLES: Record<Role, string> = {
  agent:
    'Uses logins through page tools and fetch. It cannot export a login, and its browser reaches only the login’s ' +
    'allowed hosts. It still acts as the person there, and a site may give it an API key on request.',
  billing: 'Sees usage and invoices, and pays. Sees no login.',
  reader: 'Loads logins with their values, and sees usage and invoices.',
  member: 'Loads, saves and deletes logins.',
  owner: 'Also manages keys, members, webhooks and spending.',
};

interface RoleFieldProps {
  value: Role;
  onChange: (role: Role) => void;
  /** Only a key can have the role `agent`, never a member. */
  offersAgent?: boolean;
}

/** The choice of a role, with what it permits. */
export function RoleField({ offersAgent, ...props }: RoleFieldProps) {
  return (
    <SelectField<Role>
      label="Role"
      hint={ROLES[props.value]}
      options={[
        ...(offersAgent ? [['agent', 'Agent'] as const] : []),
        ['billing', 'Billing'],
        ['reader', 'Reader'],
        ['member', 'Member'],
        ['owner', 'Owner'],
      ]}
      {...props}
    />
  );
}

/** What sets a key with the role `agent` apart, for lists of keys. */
export function AgentLimits({ apiKey: { role } }: { apiKey: Schema<'Key'> }) {
  return role === 'agent' && <small>acts on allowed hosts, cannot export</small>;
}

/** The address ranges to which a key is limited, if any. */
export function KeyAddresses({ apiKey: { addresses = [] } }: { apiKey: Schema<'Key'> }) {
  return addresses.length > 0 && <small>only from {addresses.join(', ')}</small>;
}

/** Whether a key is neither revoked nor expired. */
export const isLive = ({ revoked, expires }: Schema<'Key'>) =>
  !revoked && (!expires || Date.parse(expires) > Date.now());

/** Whether a key stands for an invitation. */
export const isInvitation = ({ name, member }: Schema<'Key'>) => name === 'invitation' && member != null;

/** Whether a key only notes, for some hours, that a sign-in link is spent. It has no text. */
export const isSpentLink = ({ name, role, created, expires, lastUsed }: Schema<'Key'>) =>
  name === 'used sign-in link' &&
  role === 'reader' &&
  !lastUsed &&
  !!expires &&
  Date.parse(expires) - Date.parse(created) < 86_400_000;
