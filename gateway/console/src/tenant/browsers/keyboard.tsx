import { useEffect, useImperativeHandle, useRef, useState, type KeyboardEvent, type Ref } from 'react';
import { Button } from '../../ui';
import { KEYS, MAX_TEXT, type Focus, type Key, type ViewerMessage } from './messages';

/** What Backspace deletes at once: an emoji with its modifiers, a flag, or else a code point. */
const CHARACTER = /\p{RI}{2}|\p{ExtPict}(?:\p{EMod}|\uFE0F|\u200D\p{ExtPict})*|./gsu;

/** The input that turns one text into another. Phones report no keys, and rewrite a word while it is composed. */
function edit(before: string, after: string): ViewerMessage {
  const [old, next] = [before.match(CHARACTER) ?? [], after.match(CHARACTER) ?? []];
  let same = 0;
  while (same < old.length && old[same] === next[same]) same++;
  return { type: 'text', erase: old.length - same, text: next.slice(same).join('').slice(0, MAX_TEXT) };
}

/** Tells the keyboard that the person has pressed on the page, which moves the remote caret. */
export interface KeyboardHandle {
  restart: () => void;
}

interface KeyboardProps {
  ref: Ref<KeyboardHandle>;
  send: (message: ViewerMessage) => void;
  field: Focus['field'];
  /** Changes with the tab and its origin. It is empty while the page takes no input. */
  target: string;
}

/** A real input field, because phones open their keyboard for nothing else. It has what was typed since the last tap. */
export function Keyboard({ ref, send, field, target }: KeyboardProps) {
  const input = useRef<HTMLInputElement>(null);
  const [text, setText] = useState('');
  const isSecret = field === 'password';
  // An edit resends part of the text, so none may outlast its page. Nor may a password lose its mask.
  const [owner, setOwner] = useState({ target, isSecret });
  if (owner.target !== target || owner.isSecret !== isSecret) {
    setOwner({ target, isSecret });
    if (owner.target !== target || owner.isSecret) setText('');
  }
  useImperativeHandle(ref, () => ({
    restart() {
      setText('');
      if (matchMedia('(pointer: fine)').matches) input.current?.focus({ preventScroll: true });
    },
  }));
  useEffect(() => {
    if (field) input.current?.focus({ preventScroll: true });
  }, [field]);

  function press(key: Key, shift = false) {
    if (target) send({ type: 'key', key, shift });
    setText('');
  }

  function onKeyDown(event: KeyboardEvent) {
    const name = event.key === 'a' && (event.ctrlKey || event.metaKey) ? 'Control+a' : event.key;
    const key = KEYS.find((known) => known === name);
    // Shift+Tab leaves the field, which would otherwise trap the keyboard.
    const isLocal = (key === 'Backspace' && text) || (key === 'Tab' && event.shiftKey);
    if (!key || isLocal || event.nativeEvent.isComposing) return;
    event.preventDefault();
    press(key, event.shiftKey);
  }

  return (
    <div className="view-bar view-keys">
      {/* Never of the type password: a password manager would fill in the console's API key, and the site would get it. */}
      <input
        ref={input}
        className={isSecret ? 'masked' : undefined}
        aria-label="Type into the page"
        placeholder={isSecret ? 'Type the password' : field ? 'Type or paste here' : 'Choose a field above'}
        autoComplete="off"
        autoCapitalize="off"
        autoCorrect="off"
        spellCheck={false}
        enterKeyHint="go"
        maxLength={MAX_TEXT}
        readOnly={!target}
        value={text}
        onKeyDown={onKeyDown}
        onChange={({ target: { value } }) => {
          send(edit(text, value));
          setText(value);
        }}
      />
      {(['Backspace', 'Tab', 'Enter'] as const).map((key) => (
        <Button
          key={key}
          variant="quiet"
          aria-label={key}
          disabled={!target}
          onMouseDown={(event) => event.preventDefault()}
          onClick={() => press(key)}
        >
          {key === 'Backspace' ? '⌫' : key}
        </Button>
      ))}
    </div>
  );
}
