import { useMutation } from '@tanstack/react-query';
import { Link, useLocation, useRouter, type RouterHistory } from '@tanstack/react-router';
import { useEffect, useState } from 'react';
import { api, data, idempotent } from '../../api/client';
import { callerChanged } from '../../api/queries';
import { SignInForm, Welcome } from '../../shell/sign-in';
import { readSetting, writeSetting } from '../../storage';
import { Button, ErrorNotice, Form, Loading, TextField } from '../../ui';
import { useSignIn } from '../queries';

function SsoForm({ defaultTenant }: { defaultTenant?: string | null }) {
  const [tenant, setTenant] = useState(readSetting('sso-tenant') ?? defaultTenant ?? '');
  const begin = useMutation({
    mutationFn: () => data(api.POST('/api/v2/sign-in/sso', { body: { tenant: tenant.trim() } })),
    onSuccess({ url }) {
      writeSetting('sso-tenant', tenant);
      writeSetting('sso-return', location.pathname === '/console/sign-in' ? '' : location.pathname + location.search);
      location.assign(url);
    },
  });
  return (
    <Form onSubmit={begin.mutate}>
      <div className="divider">or</div>
      <TextField label="Tenant" required value={tenant} onChange={setTenant} />
      <ErrorNotice error={begin.error} />
      <Button type="submit" busy={begin.isPending}>
        Continue with single sign-on
      </Button>
    </Form>
  );
}

/** Signs in with a key, a link or the operator's identity provider. */
export function SignInPage() {
  const { data: state, error, refetch } = useSignIn();
  const hasLink = new URLSearchParams(useLocation().hash).has('link');
  const [mayReplace, setMayReplace] = useState(false);
  if (hasLink && !state)
    return <Welcome title="Sign in">{error ? <ErrorNotice error={error} retry={refetch} /> : <Loading />}</Welcome>;
  // Any owner can send a link. Unasked, it would make this person import logins into that owner's tenant.
  if (hasLink && state?.caller && !mayReplace) {
    return (
      <Welcome title="Replace your sign-in?">
        <p>
          You are signed in to {state.caller.tenant}. This link may be for another tenant, whose team can read what you
          import. Use it only if you know where it comes from.
        </p>
        <Link className="button primary" to="/" replace>
          Stay in {state.caller.tenant}
        </Link>
        <Button onClick={() => setMayReplace(true)}>Use the link</Button>
      </Welcome>
    );
  }
  return (
    <SignInForm
      title="Sign in"
      keyLabel="API key"
      hint="No key yet? Ask an owner of your team to invite you. The operator’s key works only at the admin listener’s address."
      reason={state?.reason}
      signIn={(body) =>
        api.POST('/api/v2/sign-in', { body, headers: idempotent() }).finally(() => setMayReplace(false))
      }
    >
      {state?.sso && <SsoForm defaultTenant={state.sso.tenant} />}
      {state?.caller && (
        <p className="muted">
          You are signed in already. <Link to="/">Continue to {state.caller.tenant}</Link>
        </p>
      )}
    </SignInForm>
  );
}

/** The page to which the identity provider returns. */
export function SsoPage() {
  const history = useRouter().history as RouterHistory;
  const { mutate, error } = useMutation({
    async mutationFn() {
      const { code, state, error, error_description } = Object.fromEntries(new URLSearchParams(location.search));
      history.replace('/console/sso');
      // Any site can link here. So only the node repeats free text, once it has checked that this browser began the sign-in.
      if (error && state) {
        const text = error_description ? `${error} (${error_description})` : error;
        await api.POST('/api/v2/sign-in', { body: { error: text, state } });
      }
      if (error) throw new Error(`The identity provider has refused the sign-in (${/^\w{0,40}/.exec(error)?.[0]}).`);
      if (!code || !state) throw new Error('This address has no answer of the identity provider.');
      await api.POST('/api/v2/sign-in', { body: { code, state } });
      await callerChanged();
      history.replace(readSetting('sso-return') || '/console/');
    },
  });
  useEffect(() => mutate(), [mutate]);
  return (
    <Welcome title="Single sign-on">
      <ErrorNotice error={error} />
      {error ? (
        <Link className="button" to="/sign-in">
          Back to sign-in
        </Link>
      ) : (
        <Loading />
      )}
    </Welcome>
  );
}
