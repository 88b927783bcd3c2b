import { useMutation } from '@tanstack/react-query';
import { useBlocker } from '@tanstack/react-router';
import { useId, useLayoutEffect, useRef, useState, type ReactNode } from 'react';
import { CopyBlock } from './copy';
import { Button, CheckField, Form, TextField } from './form';
import { ErrorNotice } from './states';

/** A modal dialog that is open while it is rendered. Without `onClose`, Escape does not close it. */
export function Dialog({ title, onClose, children }: { title: string; onClose?: () => void; children: ReactNode }) {
  const ref = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const dialog = ref.current!;
    dialog.showModal();
    return () => dialog.close();
  }, []);
  return (
    <dialog
      ref={ref}
      aria-labelledby={id}
      onCancel={(event) => onClose ?? event.preventDefault()}
      // Browsers close a dialog at the second Escape, whatever `cancel` says.
      onClose={() => (onClose ? onClose() : ref.current?.showModal())}
    >
      <div className="stack">
        <h2 id={id}>{title}</h2>
        {children}
      </div>
    </dialog>
  );
}

interface ActionProps<Result> {
  title: string;
  /** The text of the button that acts. */
  submit: string;
  danger?: boolean;
  disabled?: boolean;
  /** A text that the user must type first. */
  confirmText?: string;
  action: () => Promise<Result>;
  /** Leaves it to the caller to close the dialog after a success. */
  staysOpen?: boolean;
  /** Runs after `onClose` if the action has succeeded. */
  onDone?: (result: Result) => void;
  onClose: () => void;
  children?: ReactNode;
}

/** A form or a question in a dialog. It stays open while its action runs, and shows why that has failed. */
export function ActionDialog<Result>({
  title,
  submit,
  danger,
  disabled,
  confirmText,
  action,
  staysOpen,
  onDone,
  onClose,
  children,
}: ActionProps<Result>) {
  const [typed, setTyped] = useState('');
  const { mutate, error, isPending } = useMutation({
    mutationFn: action,
    onSuccess(result) {
      if (!staysOpen) onClose();
      onDone?.(result);
    },
  });
  const isConfirmed = confirmText === undefined || typed.trim() === confirmText;
  return (
    <Dialog title={title} onClose={isPending ? undefined : onClose}>
      <Form onSubmit={mutate}>
        {children}
        {confirmText !== undefined && (
          <TextField label={`Type ${confirmText} to confirm`} value={typed} onChange={setTyped} />
        )}
        <ErrorNotice error={error} />
        <div className="row end">
          <Button disabled={isPending} onClick={onClose}>
            Cancel
          </Button>
          <Button
            type="submit"
            variant={danger ? 'danger' : 'primary'}
            busy={isPending}
            disabled={disabled || !isConfirmed}
          >
            {submit}
          </Button>
        </div>
      </Form>
    </Dialog>
  );
}

const always = () => true;

/** Shows a secret that no later answer has. Escape and Back do nothing, and a reload asks first. */
export function SecretDialog({
  title,
  secret,
  onClose,
  children,
}: {
  title: string;
  secret: string;
  onClose: () => void;
  children?: ReactNode;
}) {
  const [isSaved, setSaved] = useState(false);
  useBlocker({ shouldBlockFn: always, disabled: isSaved });
  return (
    <Dialog title={title}>
      {children}
      <CopyBlock text={secret} />
      <CheckField label="I have copied it" hint="It is shown only this once." value={isSaved} onChange={setSaved} />
      <div className="row end">
        <Button variant="primary" disabled={!isSaved} onClick={onClose}>
          Done
        </Button>
      </div>
    </Dialog>
  );
}
