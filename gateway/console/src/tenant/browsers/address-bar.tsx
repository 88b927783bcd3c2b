import { useState } from 'react';
import { ActionDialog, Badge, Button, TextField } from '../../ui';
import { MAX_TEXT, type TabLabel, type ViewerMessage, type ViewState } from './messages';

const NO_ORIGIN = 'No website';

type Send = (message: ViewerMessage) => void;

interface AddressBarProps {
  tab?: TabLabel;
  send: Send;
}

function LinkDialog({ onOpen, onClose }: { onOpen: (url: string) => void; onClose: () => void }) {
  const [url, setUrl] = useState('');
  return (
    <ActionDialog title="Open a link" submit="Open" action={() => Promise.resolve(onOpen(url))} onClose={onClose}>
      <TextField
        label="Link"
        hint="For example, a sign-in link that the site has mailed to you."
        type="url"
        pattern="https?://.+"
        required
        maxLength={MAX_TEXT}
        value={url}
        onChange={setUrl}
      />
    </ActionDialog>
  );
}

/** The current tab's origin, which is never cut short, and its path. Nothing that the page says comes before it. */
export function AddressBar({ tab, send }: AddressBarProps) {
  const [isAsking, setAsking] = useState(false);
  return (
    <div className="view-bar view-address">
      <Button className="button quiet view-history" aria-label="Back" onClick={() => send({ type: 'back' })}>
        ←
      </Button>
      <Button className="button quiet view-history" aria-label="Reload" onClick={() => send({ type: 'reload' })}>
        ↻
      </Button>
      <output className="view-origin" aria-label="Address">
        <strong>{tab?.origin ?? NO_ORIGIN}</strong>
        <span className="view-path">{tab?.path}</span>
        {tab?.origin?.startsWith('http:') && <Badge tone="warn">Not encrypted</Badge>}
      </output>
      <Button variant="quiet" aria-label="Open a link" onClick={() => setAsking(true)}>
        Link
      </Button>
      {isAsking && <LinkDialog onOpen={(url) => send({ type: 'open', url })} onClose={() => setAsking(false)} />}
    </div>
  );
}

function reveal(element: HTMLElement | null) {
  element?.scrollIntoView({ block: 'nearest', inline: 'nearest' });
}

/** The choice among tabs. A host has the first line, and the title, which the page chooses, only the second. */
export function TabStrip({ state, send }: { state?: ViewState; send: Send }) {
  return (
    <div className="view-tabs" role="group" aria-label="Tabs">
      {state?.tabs.map(({ id, origin, path, title }) => (
        <button
          key={id}
          ref={id === state.current ? reveal : undefined}
          type="button"
          aria-current={id === state.current}
          onClick={() => send({ type: 'tab', id })}
        >
          <span className="view-place">
            <strong>
              <bdi dir="ltr">{origin?.replace(/^https?:\/\//, '') ?? NO_ORIGIN}</bdi>
            </strong>
            <span className="view-path">{path}</span>
          </span>
          <small>{title && <bdi>{title}</bdi>}</small>
        </button>
      ))}
    </div>
  );
}
