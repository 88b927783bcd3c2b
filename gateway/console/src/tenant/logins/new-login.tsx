import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { hasCode } from '../../api/error';
import { TextField } from '../../ui';
import { LogInDialog } from '../browsers/log-in-dialog';
import { useCaller } from '../caller';
import { about, fetchLogin } from '../login/queries';

const VALID_NAME = /^[\w.-][\w.@+-]{0,127}$/;

/** An empty login does not count: an attempt that was given up leaves one. */
async function isTaken(name: string): Promise<boolean> {
  try {
    const { entries, encrypted } = await fetchLogin(`@${name}`);
    return entries.length > 0 || !!encrypted;
  } catch (error) {
    if (hasCode(error, 'session_not_found')) return false;
    if (hasCode(error, 'session_expired')) return true;
    throw error;
  }
}

async function start(name: string, body: Schema<'LoginBrowserInput'>) {
  if (!VALID_NAME.test(name)) {
    throw new Error(`The name “${name}” is invalid. Use A-Z, a-z, digits and . _ - @ + without spaces, as in my-shop.`);
  }
  if (await isTaken(name)) {
    throw new Error(`The login “${name}” exists already. Choose another name, or open that login to log in again.`);
  }
  return data(
    api.POST('/api/v2/sessions/{id}/login-browser', { ...about(`@${name}`), body: { ...body, create: true } }),
  );
}

/** Lets a person log in under a new name. */
export function NewLoginDialog({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState(useCaller().prefix?.replace(/\*$/, '') ?? '');
  const [url, setUrl] = useState('');
  return (
    <LogInDialog
      title="Log in to a site"
      url={url}
      start={(body) => start(name.trim().replace(/^@/, ''), body)}
      onClose={onClose}
    >
      <TextField
        label="Name"
        hint="Agents load the login by this name. If you give up, it stays empty until you log in or delete it."
        placeholder="my-shop"
        required
        maxLength={128}
        value={name}
        onChange={setName}
      />
      <TextField
        label="Address of the site"
        placeholder="shop.example/login"
        inputMode="url"
        required
        value={url}
        onChange={setUrl}
      />
    </LogInDialog>
  );
}
