import { Notice } from '../../ui';

/** Warns that a report lacks the figures of lost regions, if it does. */
export function MissingRegions({ names }: { names: string[] | undefined }) {
  if (!names?.length) return null;
  return (
    <Notice tone="warn" title="These figures are incomplete">
      Lost regions are left out until they return: {names.join(', ')}.
    </Notice>
  );
}
