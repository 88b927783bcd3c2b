import { useEffect, useEffectEvent, useState } from 'react';
import { useSearchParams } from '../shell/router';
import { TextField } from '../ui';

const TYPING_PAUSE_MS = 200;

/** A field whose text is a parameter of the address. */
export function FilterField({ param, label, placeholder }: { param: string; label: string; placeholder?: string }) {
  const [search, setSearch] = useSearchParams();
  const applied = search[param] ?? '';
  const [draft, setDraft] = useState<string>();
  if (draft === applied) setDraft(undefined);
  const apply = useEffectEvent(() => setSearch({ [param]: draft }));
  useEffect(() => {
    if (draft === undefined) return;
    const timer = setTimeout(() => apply(), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [draft]);
  return (
    <TextField type="search" label={label} placeholder={placeholder} value={draft ?? applied} onChange={setDraft} />
  );
}
