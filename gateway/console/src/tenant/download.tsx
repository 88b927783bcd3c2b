import { useMutation } from '@tanstack/react-query';
import { Button, Dialog, ErrorNotice } from '../ui';

/** Saves an export as a file. A plain link would lack the header without which the cookie does not count. */
export function DownloadButton({
  label,
  fileName,
  load,
}: {
  label: string;
  fileName: string;
  load: () => Promise<Blob>;
}) {
  const { mutate, isPending, error, reset } = useMutation({
    mutationFn: load,
    onSuccess(blob) {
      const href = URL.createObjectURL(blob);
      Object.assign(document.createElement('a'), { href, download: fileName }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
    },
  });
  return (
    <>
      <Button busy={isPending} onClick={() => mutate()}>
        {label}
      </Button>
      {error && (
        <Dialog title="The export has failed" onClose={reset}>
          <ErrorNotice error={error} />
          <div className="row end">
            <Button onClick={reset}>Close</Button>
          </div>
        </Dialog>
      )}
    </>
  );
}
