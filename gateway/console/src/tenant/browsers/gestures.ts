// Fingers and the wheel on a live view. They move the picture first, and scroll the remote page only beyond its edge.

import { useEffect, useRef, type PointerEvent } from 'react';
import type { ViewerMessage } from './messages';
import { pointAt, type Point, type Position, type Zoom } from './zoom';

/** A finger that moves less is tapping. */
const TAP_PIXELS = 8;
/** With Ctrl, this much of the wheel doubles the scale. A pinch on a touchpad arrives in the same way. */
const WHEEL_PIXELS = 200;

interface Pinch {
  /** The point of the picture that stays between the fingers. */
  point: Point;
  /** The scale for each pixel between them. */
  ratio: number;
}

function spanOf(one: Position, other: Position) {
  return {
    distance: Math.hypot(one.clientX - other.clientX, one.clientY - other.clientY) || 1,
    middle: { clientX: (one.clientX + other.clientX) / 2, clientY: (one.clientY + other.clientY) / 2 },
  };
}

/** Pans the pane, and returns what is left of each distance. */
function pan(pane: Element, right: number, down: number) {
  const { scrollLeft, scrollTop } = pane;
  pane.scrollBy(right, down);
  // A pane scrolls by whole pixels, so a fraction is no sign of its edge.
  const rest = (distance: number, moved: number) => (moved && Math.abs(distance - moved) < 1 ? 0 : distance - moved);
  return { right: rest(right, pane.scrollLeft - scrollLeft), down: rest(down, pane.scrollTop - scrollTop) };
}

/** Returns the pane's handlers: one finger drags, and two zoom and pan. */
export function useGestures(zoom: Zoom, send: (message: ViewerMessage) => void) {
  const fingers = useRef(new Map<number, { start: Position; last: Position }>());
  /** It lasts until the next gesture, so the finger that leaves last does not scroll the remote page. */
  const pinch = useRef<Pinch>(null);

  function scroll(position: Position, right: number, down: number) {
    const canvas = zoom.canvas.current!;
    const rest = pan(zoom.pane.current!, right, down);
    if (!rest.right && !rest.down) return;
    const width = canvas.clientWidth || Infinity;
    send({ type: 'scroll', ...pointAt(canvas, position), dx: rest.right / width, dy: rest.down / width });
  }

  // React's listener is passive, so the console itself would scroll or zoom.
  useEffect(() => {
    zoom.pane.current!.onwheel = (event) => {
      event.preventDefault();
      if (event.ctrlKey) zoom.set(zoom.scale * 2 ** (-event.deltaY / WHEEL_PIXELS), event);
      else if (event.shiftKey && !event.deltaX) scroll(event, event.deltaY, 0);
      else scroll(event, event.deltaX, event.deltaY);
    };
  });

  // Chromium takes a quick drag for a fling, although nothing scrolls, and would drop the next tap to stop it.
  useEffect(() => {
    const pane = zoom.pane.current!;
    function claimDrag(event: TouchEvent) {
      if ([...fingers.current.values()].some(({ start, last }) => start !== last)) event.preventDefault();
    }
    pane.addEventListener('touchmove', claimDrag, { passive: false });
    return () => pane.removeEventListener('touchmove', claimDrag);
  }, [zoom.pane]);

  function span() {
    const [one, other] = fingers.current.values();
    return one && other && spanOf(one.last, other.last);
  }

  function onPointerDown(event: PointerEvent) {
    if (event.pointerType === 'mouse') return;
    if (event.isPrimary) fingers.current.clear();
    fingers.current.set(event.pointerId, { start: event, last: event });
    const both = span();
    pinch.current = both
      ? { point: pointAt(zoom.canvas.current!, both.middle), ratio: zoom.scale / both.distance }
      : null;
  }

  function onPointerMove(event: PointerEvent) {
    const finger = fingers.current.get(event.pointerId);
    if (!finger) return;
    const right = finger.last.clientX - event.clientX;
    const down = finger.last.clientY - event.clientY;
    if (finger.start === finger.last && Math.hypot(right, down) < TAP_PIXELS) return;
    finger.last = event;
    if (!pinch.current) return scroll(finger.start, right, down);
    const both = span();
    if (both) zoom.set(pinch.current.ratio * both.distance, both.middle, pinch.current.point);
  }

  const lift = (event: PointerEvent) => void fingers.current.delete(event.pointerId);
  return { onPointerDown, onPointerMove, onPointerUp: lift, onPointerCancel: lift };
}
