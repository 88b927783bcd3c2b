import { Link } from '@tanstack/react-router';
import { useState } from 'react';
import { ActionDialog, Button, bytes, Dialog, firstFew, Icon, Notice, TextField, Time } from '../../ui';
import { useCaller } from '../caller';
import { explainRace, Warnings } from '../login/outcome';
import { checkFile } from './check-file';
import { useFileDrop } from './drop';
import { nameOfFile } from './names';
import { loginPath } from './search';
import { findOccupant, upload, type Occupant, type Upload } from './upload';

type Step =
  | { is: 'choose'; files: File[] }
  | { is: 'confirm'; input: Upload; occupant: Occupant }
  | { is: 'done'; name: string; id: string; warnings?: string[] };

async function save(input: Upload, occupant?: Occupant): Promise<Step> {
  const { id, warnings } = await upload(input, occupant).catch(explainRace);
  return { is: 'done', name: input.name, id, warnings };
}

function ChooseDialog({
  files,
  givenName,
  setStep,
}: {
  files: File[];
  givenName?: string;
  setStep: (step?: Step) => void;
}) {
  const [file] = files;
  const prefix = useCaller().prefix?.replace(/\*$/, '') ?? '';
  const stem = nameOfFile(file?.name ?? '');
  const [typedName, setName] = useState(givenName);
  const [url, setUrl] = useState('');
  const name = typedName ?? (stem.startsWith(prefix) ? stem : prefix + stem);
  async function submit(): Promise<Step> {
    const input = { file: file!, name: name.trim().replace(/^@/, ''), url: url || undefined };
    await checkFile(input.file);
    const occupant = await findOccupant(input.name);
    return occupant ? { is: 'confirm', input, occupant } : save(input);
  }
  return (
    <ActionDialog
      title="Import a login"
      submit="Import"
      disabled={!file}
      action={submit}
      onDone={setStep}
      onClose={() => setStep()}
    >
      <label className="empty file-choice">
        <input
          className="sr-only"
          type="file"
          aria-label="File"
          onChange={(event) => setStep({ is: 'choose', files: [...(event.target.files ?? [])] })}
        />
        <Icon name="upload" />
        <strong>{file?.name ?? 'Choose a file, or drop it here'}</strong>
        <small>{file ? bytes(file.size) : 'Playwright storage state, cookies.txt, JSON cookies or HAR'}</small>
      </label>
      {files.length > 1 && <Notice tone="warn">Only this one of the {files.length} files will be imported.</Notice>}
      <TextField
        label="Name"
        hint="Agents load the login by this name."
        required
        maxLength={128}
        value={name}
        onChange={setName}
      />
      <TextField
        label="URL of the site (optional)"
        type="url"
        hint="Only for cookies without a domain, as in a Cookie header."
        value={url}
        onChange={setUrl}
      />
    </ActionDialog>
  );
}

/** Imports a file that is chosen, or dropped on the page. It asks before it replaces a login. */
export function ImportButton({ name }: { name?: string }) {
  const [step, setStep] = useState<Step>();
  const close = () => setStep(undefined);
  const isOver = useFileDrop((files) => setStep({ is: 'choose', files }));
  return (
    <>
      <Button variant={name ? undefined : 'primary'} onClick={() => setStep({ is: 'choose', files: [] })}>
        <Icon name="upload" /> Import a file
      </Button>
      {isOver && !step && <div className="drop-target info">Drop the file to import it</div>}
      {step?.is === 'choose' && <ChooseDialog files={step.files} givenName={name} setStep={setStep} />}
      {step?.is === 'confirm' && (
        <ActionDialog
          title={`Replace ${step.input.name}?`}
          submit="Replace login"
          danger
          action={() => save(step.input, step.occupant)}
          onDone={setStep}
          onClose={() => setStep({ is: 'choose', files: [step.input.file] })}
        >
          <p>
            A login has this name already.{' '}
            {step.occupant.updated ? (
              <>
                It was saved <Time at={step.occupant.updated} />.
              </>
            ) : (
              'It has expired.'
            )}
          </p>
          <Notice tone="warn" title={`${step.input.file.name} replaces all its cookies and storage`}>
            Agents are logged out of every site that the file lacks.{' '}
            {step.occupant.sites.length > 0 && `The stored login has ${firstFew(step.occupant.sites, 8)}.`}
          </Notice>
        </ActionDialog>
      )}
      {step?.is === 'done' && (
        <Dialog title={`Imported ${step.name}`} onClose={close}>
          {step.warnings?.length ? (
            <Warnings warnings={step.warnings} />
          ) : (
            <Notice tone="ok">Agents can load it now.</Notice>
          )}
          <div className="row end">
            <Button onClick={close}>Close</Button>
            <Link className="button primary" to={loginPath(step.id)} onClick={close}>
              Open login
            </Link>
          </div>
        </Dialog>
      )}
    </>
  );
}
