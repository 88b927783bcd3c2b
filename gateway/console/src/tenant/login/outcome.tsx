import { ApiError } from '../../api/error';
import { Message, Notice } from '../../ui';

/** Rethrows an error. If an agent came first, it says so without the terms of HTTP. */
export function explainRace(error: unknown): never {
  if (!(error instanceof ApiError) || error.outcomeUnknown) throw error;
  if (error.body.code === 'version_mismatch') {
    throw new Error('This login has changed meanwhile, so nothing was done. Cancel, look at it, and try again.');
  }
  if (error.body.code === 'locked') {
    throw new Error(
      `This login is locked by ${error.body.holder || 'an agent'}, so nothing was done. Wait until the lock ends, or have an owner break it.`,
    );
  }
  throw error;
}

/** The warnings in the answer to a write. */
export function Warnings({ warnings = [] }: { warnings?: string[] }) {
  if (!warnings.length) return null;
  return (
    <Notice tone="warn" title="Check these warnings">
      <ul>
        {warnings.map((warning, index) => (
          <li key={index}>
            <Message text={warning} />
          </li>
        ))}
      </ul>
    </Notice>
  );
}
