import { Link } from '@tanstack/react-router';
import { useRef, useState } from 'react';
import { ActionDialog, Button, firstFew } from '../../ui';
import { useCaller } from '../caller';
import { AddressBar } from './address-bar';
import { CloseButton } from './close';
import type { Connection, ViewStatus } from './connection';
import { Keyboard, type KeyboardHandle } from './keyboard';
import { LoginLink } from './list';
import { DialogPrompt, OptionsPrompt } from './prompts';
import { Screen } from './screen';

/** A phone's keyboard covers the page without resizing it, and would push the origin out of sight. */
function followVisibleArea(element: HTMLDivElement) {
  const area = visualViewport!;
  function follow() {
    if (area.scale > 1.01) return;
    element.style.setProperty('--top', `${area.offsetTop}px`);
    element.style.setProperty('--height', `${area.height}px`);
  }
  area.onresize = area.onscroll = follow;
  return () => void (area.onresize = area.onscroll = null);
}

function SaveButton({ disabled, onSave }: { disabled: boolean; onSave: () => void }) {
  const [isAsking, setAsking] = useState(false);
  return (
    <>
      <Button variant="primary" disabled={disabled} onClick={() => setAsking(true)}>
        Save login
      </Button>
      {isAsking && (
        <ActionDialog
          title="Are you logged in?"
          submit="Save"
          disabled={disabled}
          action={() => Promise.resolve(onSave())}
          onClose={() => setAsking(false)}
        >
          <p>Saving closes this browser. Complete all of the site’s steps first.</p>
        </ActionDialog>
      )}
    </>
  );
}

function coverOf({ isLive, state }: ViewStatus, { send }: Connection) {
  if (isLive && state?.dialog) return <DialogPrompt key={state.dialog.id} dialog={state.dialog} send={send} />;
  if (isLive && state?.options) return <OptionsPrompt options={state.options} send={send} />;
  if (isLive && state?.current) return null;
  return (
    <p className="card" role="status">
      {isLive ? 'No tab is open.' : state ? 'Reconnecting…' : 'Connecting…'}
    </p>
  );
}

/** A hosted browser with its controls. On a phone it fills the screen. */
export function Viewer({ id, connection, status }: { id: string; connection: Connection; status: ViewStatus }) {
  const { tenant } = useCaller();
  const keyboard = useRef<KeyboardHandle>(null);
  const { send } = connection;
  const { isLive = false, browser, state } = status;
  const login = state?.login;
  const tab = state?.tabs.find(({ id }) => id === state.current);
  const cover = coverOf(status, connection);
  return (
    <div className="viewer" ref={followVisibleArea}>
      <div className="view-bar">
        <div className="view-title">
          <Link to="/browsers" activeOptions={{ exact: true }}>
            Browsers
          </Link>{' '}
          / {browser && <LoginLink id={browser.sessionId} />}
          {login && <small>{login.minutesLeft} min left</small>}
        </div>
        {browser && (
          <CloseButton
            id={id}
            sessionId={browser.sessionId}
            purpose={browser.purpose}
            next={login ? `/logins/${browser.sessionId}` : '/browsers'}
          />
        )}
        {login && <SaveButton disabled={!isLive} onSave={() => send({ type: 'finish' })} />}
      </div>
      <p className="view-warning warn">
        If you log in here, the members and agents of <strong>{tenant}</strong> can act as you
        {login
          ? ` at ${firstFew(login.sites, 5)} (and its sign-on provider, if needed) until that login ends.`
          : ' until that login ends. They can also read what you type.'}
      </p>
      <AddressBar state={state} send={send} />
      <div className="view-screen">
        <Screen connection={connection} fits={isLive && !!login} onPress={() => keyboard.current?.restart()} />
        {cover && <div className="view-cover">{cover}</div>}
      </div>
      <Keyboard ref={keyboard} send={send} field={state?.field} target={cover ? '' : `${tab?.id} ${tab?.origin}`} />
    </div>
  );
}
