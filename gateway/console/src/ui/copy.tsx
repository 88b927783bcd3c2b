import { useEffect, useRef, useState } from 'react';
import { Button } from './form';

/** Plain HTTP has no `navigator.clipboard`. If the old way fails too, the text stays selected. */
async function copyText(element: HTMLElement): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(element.textContent);
    return true;
  } catch {
    getSelection()?.selectAllChildren(element);
    return document.execCommand('copy');
  }
}

/** A command, a secret or some code, with a button that copies it. */
export function CopyBlock({ text }: { text: string }) {
  const code = useRef<HTMLElement>(null);
  const [outcome, setOutcome] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setOutcome(undefined), 2000);
    return () => clearTimeout(timer);
  }, [outcome]);
  const copy = async () => setOutcome((await copyText(code.current!)) ? 'Copied' : 'Press Ctrl+C');
  return (
    <div className="copy">
      <code ref={code}>{text}</code>
      <Button aria-live="polite" onClick={() => void copy()}>
        {outcome ?? 'Copy'}
      </Button>
    </div>
  );
}

/** Quotes a user's text as one word of a shell command. Control characters, which a terminal obeys, are dropped. */
export function shellWord(text: string): string {
  return /^[\w@./:-]+$/.test(text) ? text : `'${text.replace(/\p{Cc}/gu, '').replaceAll("'", "'\\''")}'`;
}
