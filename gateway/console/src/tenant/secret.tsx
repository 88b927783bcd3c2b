import { createContext, use, useState, type ReactNode } from 'react';
import { SecretDialog } from '../ui';

interface Secret {
  title: string;
  secret: string;
  note: ReactNode;
}

const SecretContext = createContext<((secret: Secret) => void) | null>(null);

/** Returns a function that shows a secret until the user has copied it. */
export const useShowSecret = () => use(SecretContext)!;

/** Shows secrets above all pages, so that one stays when the sign-in ends, as after rotating one's own key. */
export function SecretHost({ children }: { children: ReactNode }) {
  const [shown, show] = useState<Secret>();
  return (
    <SecretContext value={show}>
      {children}
      {shown && (
        <SecretDialog title={shown.title} secret={shown.secret} onClose={() => show(undefined)}>
          <div className="muted">{shown.note}</div>
        </SecretDialog>
      )}
    </SecretContext>
  );
}
