import { useEffect, useEffectEvent, useRef, type MouseEvent, type PointerEvent } from 'react';
import type { Connection } from './connection';
import { useGestures } from './gestures';
import { pointAt, positionOf, type Point, type Zoom } from './zoom';

const RESIZE_DELAY_MS = 100;
const MOVE_INTERVAL_MS = 30;
/** The room that stays below a field when a keyboard opens. */
const FIELD_MARGIN_PIXELS = 60;

interface ScreenProps {
  connection: Connection;
  zoom: Zoom;
  /** Whether the remote page takes the size of this element. */
  fits: boolean;
  onPress: () => void;
}

/** The picture of the current tab. A tap or a click acts in it. */
export function Screen({ connection, zoom, fits, onPress }: ScreenProps) {
  const { send } = connection;
  const { pane, canvas, area } = zoom;
  const gestures = useGestures(zoom, send);
  const pressed = useRef<Point>(null);
  const movedAt = useRef(0);

  useEffect(() => {
    connection.canvas = canvas.current;
  }, [connection, canvas]);

  useEffect(() => {
    if (!fits || !area) return;
    const resize = () => send({ type: 'resize', width: area.width || 1, height: area.height || 1 });
    const timer = setTimeout(resize, RESIZE_DELAY_MS);
    return () => clearTimeout(timer);
  }, [fits, area, send]);

  // A phone's keyboard must not hide the field that was tapped. A page that fits reveals the field by itself.
  const revealPressed = useEffectEvent(() => {
    if (!pressed.current || zoom.isFitted) return;
    const { clientY } = positionOf(canvas.current!, pressed.current);
    const hidden = clientY + FIELD_MARGIN_PIXELS - pane.current!.getBoundingClientRect().bottom;
    if (hidden > 0) pane.current!.scrollBy(0, hidden);
  });
  useEffect(() => revealPressed(), [area]);

  // Browsers send these mouse events for a tap, too.
  const button = (action: 'down' | 'up') => (event: MouseEvent) => {
    if (event.button !== 0) return;
    // The input field keeps the focus, so that a phone's keyboard stays open.
    event.preventDefault();
    pressed.current = pointAt(event.currentTarget, event);
    send({ type: 'pointer', action, clicks: Math.min(3, event.detail || 1), ...pressed.current });
    if (action === 'down') onPress();
  };

  function moveMouse(event: PointerEvent) {
    if (event.pointerType !== 'mouse' || event.timeStamp - movedAt.current < MOVE_INTERVAL_MS) return;
    movedAt.current = event.timeStamp;
    // Merely watching an agent must not move its mouse.
    if (fits || event.buttons) send({ type: 'pointer', action: 'move', ...pointAt(event.currentTarget, event) });
  }

  return (
    <div
      ref={pane}
      className="view-pane"
      role="group"
      aria-label="The visible part of the page"
      data-pans={!zoom.isFitted}
      tabIndex={zoom.isFitted ? undefined : 0}
      {...gestures}
    >
      <canvas
        ref={canvas}
        role="img"
        aria-label="The page in the hosted browser"
        width={0}
        height={0}
        style={zoom.shown}
        onMouseDown={button('down')}
        onMouseUp={button('up')}
        onPointerDown={(event) => event.currentTarget.setPointerCapture(event.pointerId)}
        onPointerMove={moveMouse}
      />
    </div>
  );
}
