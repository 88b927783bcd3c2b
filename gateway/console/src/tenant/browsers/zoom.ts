// The scale of a live view's picture. The picture is in a pane, which scrolls if it is too small.

import { useEffect, useRef, useState, type RefObject } from 'react';
import { flushSync } from 'react-dom';
import type { Size } from './connection';

const MAX_SCALE = 3;
/** A page that would be smaller than `least` as a whole opens at `instead`. */
const READABLE = { least: 0.6, instead: 0.8 };

/** A place in the window, as events have it. */
export interface Position {
  clientX: number;
  clientY: number;
}

/** A place in the picture. The unit of both axes is its width, at any scale. */
export interface Point {
  x: number;
  y: number;
}

/** The state of the zoom, and the elements that it needs. */
export interface Zoom {
  pane: RefObject<HTMLDivElement | null>;
  canvas: RefObject<HTMLCanvasElement | null>;
  /** The pane's size, with its scroll bars. */
  area?: Size;
  /** The picture's size at this scale. */
  shown?: Size;
  scale: number;
  isFitted: boolean;
  /** Sets the nearest allowed scale, and pans so that `point` is at `position`. By default, the middle stays. */
  set: (scale: number, position?: Position, point?: Point) => void;
}

/** The point of the picture that is nearest to a position. */
export function pointAt(canvas: Element, { clientX, clientY }: Position): Point {
  const { left, top, width, height } = canvas.getBoundingClientRect();
  const within = (offset: number, size: number) => Math.min(size, Math.max(0, offset)) / (width || Infinity);
  return { x: within(clientX - left, width), y: within(clientY - top, height) };
}

/** Where a point of the picture is now. */
export function positionOf(canvas: Element, { x, y }: Point): Position {
  const { left, top, width } = canvas.getBoundingClientRect();
  return { clientX: left + x * width, clientY: top + y * width };
}

function middleOf(element: Element): Position {
  const { left, top, width, height } = element.getBoundingClientRect();
  return { clientX: left + width / 2, clientY: top + height / 2 };
}

/** If the remote page `follows` the pane's size, the picture's height is only behind, and does not count. */
function scaleToFit(picture: Size, area: Size, follows: boolean): number {
  return Math.min(area.width / picture.width, follows ? Infinity : area.height / picture.height);
}

/** Scales a picture of this size. `follows` says whether the remote page takes the pane's size. */
export function useZoom(picture: Size | undefined, follows: boolean): Zoom {
  const pane = useRef<HTMLDivElement>(null);
  const canvas = useRef<HTMLCanvasElement>(null);
  const [area, setArea] = useState<Size>();
  // Zero stands for the whole page, also after the window has changed.
  const [chosen, setChosen] = useState<number>();
  useEffect(() => {
    const element = pane.current!;
    const observer = new ResizeObserver(() => setArea({ width: element.offsetWidth, height: element.offsetHeight }));
    observer.observe(element, { box: 'border-box' });
    return () => observer.disconnect();
  }, []);

  const fit = picture && area ? scaleToFit(picture, area, follows) : 1;
  const usual = follows || fit >= READABLE.least ? fit : READABLE.instead;
  const scale = Math.max(fit, chosen ?? usual);

  function set(wanted: number, position = middleOf(pane.current!), point = pointAt(canvas.current!, position)) {
    flushSync(() => setChosen(wanted <= fit ? 0 : Math.min(wanted, MAX_SCALE)));
    const now = positionOf(canvas.current!, point);
    pane.current!.scrollBy(now.clientX - position.clientX, now.clientY - position.clientY);
  }

  const shown = picture && { width: picture.width * scale, height: picture.height * scale };
  return { pane, canvas, area, shown, scale, isFitted: scale <= fit, set };
}
