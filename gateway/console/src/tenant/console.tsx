import { api } from '../api/client';
import { SignInForm } from '../shell/sign-in';

/** The console of the gateway. */
export function TenantConsole() {
  return <SignInForm title="Sign in" keyLabel="API key" signIn={(body) => api.POST('/api/v2/sign-in', { body })} />;
}
