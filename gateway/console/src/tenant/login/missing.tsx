import { useMutation, useQuery } from '@tanstack/react-query';
import { api, data, idempotent, type Schema } from '../../api/client';
import { ApiError } from '../../api/error';
import { Button, Empty, ErrorNotice, Loaded, Notice, plural, Section } from '../../ui';
import { usePermissions } from '../caller';
import { Activity } from './activity';
import { explainRace, Warnings } from './outcome';
import { about, changeOf, useSites } from './queries';
import { DeleteButton, EraseButton } from './remove';

interface Props {
  reference: string;
  title: string;
}

function ignoreNotFound(error: unknown): undefined {
  if (!(error instanceof ApiError) || error.status !== 404) throw error;
}

/** A login that can be undeleted still has its activity, and an erased one has a receipt. */
async function fetchFate(reference: string): Promise<{ id?: string; receipt?: Schema<'Receipt'> }> {
  const activity = await data(api.GET('/api/v2/sessions/{id}/activity', about(reference))).catch(ignoreNotFound);
  if (activity || reference.startsWith('@')) return { id: activity?.id };
  return { receipt: await data(api.GET('/api/v2/sessions/{id}/erase', about(reference))).catch(ignoreNotFound) };
}

function Deleted({ id, title }: { id: string; title: string }) {
  const may = usePermissions();
  const undelete = useMutation({
    mutationFn: () => api.POST('/api/v2/sessions/{id}/undelete', { ...about(id), headers: idempotent() }),
  });
  return (
    <>
      <Empty
        title="This login was deleted"
        action={
          <>
            {may.undelete && (
              <Button variant="primary" busy={undelete.isPending} onClick={() => undelete.mutate()}>
                Undelete
              </Button>
            )}
            {may.delete && <EraseButton id={id} title={title} />}
          </>
        }
      >
        For up to 7 days it can return with its history, and with its name unless another login has taken that.
      </Empty>
      <ErrorNotice error={undelete.error} />
      <Section title="Used by">
        <Activity id={id} />
      </Section>
    </>
  );
}

function Erased({ receipt: { status, missing } }: { receipt: Schema<'Receipt'> }) {
  const waitsFor = [...missing.regions, ...(missing.nodes.length ? [plural(missing.nodes.length, 'node')] : [])];
  return (
    <Empty title="This login was erased">
      {status === 'complete'
        ? 'The erasure is complete: no node has its encryption key.'
        : `It cannot be loaded. Its encryption key is still being removed from the disks of ${waitsFor.join(', ') || 'the cluster'}.`}
    </Empty>
  );
}

/** Says whether a login was deleted, was erased or is unknown. */
export function Missing({ reference, title }: Props) {
  const may = usePermissions();
  const fate = useQuery({
    queryKey: ['login', reference, 'fate'],
    queryFn: () => fetchFate(reference),
    gcTime: 0,
    refetchInterval: 10_000,
  });
  return (
    <Loaded query={fate}>
      {({ id, receipt }) => {
        if (id) return <Deleted id={id} title={title} />;
        if (receipt) return <Erased receipt={receipt} />;
        return (
          <Empty title="No such login">
            {may.seeTenant
              ? 'It never existed, was erased, or was deleted too long ago. In a name, letter case counts.'
              : 'It does not exist, was deleted, or is hidden from your key. A key for the whole tenant can undelete.'}
          </Empty>
        );
      }}
    </Loaded>
  );
}

/** Offers to renew an expired login. */
export function Expired({ reference, title }: Props) {
  const may = usePermissions();
  const seen = useSites(reference).data;
  const renew = useMutation({
    // A merge patch removes a field with null, which the document's type does not have.
    mutationFn: () =>
      data(
        api.PATCH('/api/v2/sessions/{id}', {
          ...changeOf(seen!),
          body: { timestamps: { expires: null as never } },
        }),
      ).catch(explainRace),
  });
  return (
    <>
      <div className="verdict">
        <Notice tone="bad" title="This login has expired">
          <div className="stack">
            <p>
              Agents cannot load it, and it is removed 24 hours after its expiry. Removing the expiry renews it, unless
              your plan's retention has ended it. Then log in again under the same name.
            </p>
            <div className="row">
              {seen && may.write && (
                <Button variant="primary" busy={renew.isPending} onClick={() => renew.mutate()}>
                  Remove the expiry
                </Button>
              )}
              {seen && may.delete && (
                <>
                  <DeleteButton id={seen.id} title={title} version={seen.version} />
                  <EraseButton id={seen.id} title={title} version={seen.version} />
                </>
              )}
            </div>
          </div>
        </Notice>
      </div>
      <ErrorNotice error={renew.error} />
      <Warnings warnings={renew.data?.warnings} />
      <Section title="Used by">
        <Activity id={reference} />
      </Section>
    </>
  );
}
