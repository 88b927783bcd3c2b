import { api } from '../api/client';
import { SignInForm } from '../shell/sign-in';

/** The console of the admin listener. */
export function OperatorConsole() {
  return (
    <SignInForm
      title="Sign in as operator"
      keyLabel="Operator key"
      signIn={(body) => api.POST('/admin/v1/sign-in', { body })}
    />
  );
}
