import { useEffect, useSyncExternalStore } from 'react';
import { Button, Icon } from '../../ui';
import type { Zoom } from './zoom';

const STEPS = [0.5, 0.65, 0.8, 1, 1.25, 1.5, 2, 3];

function onFullScreen(callback: () => void) {
  document.addEventListener('fullscreenchange', callback);
  return () => document.removeEventListener('fullscreenchange', callback);
}

function exitFullScreen() {
  if (document.fullscreenElement) void document.exitFullscreen();
}

/** The whole view gets the screen, never the picture alone: the origin and the warning must stay. */
function FullScreenButton() {
  const isFull = useSyncExternalStore(onFullScreen, () => !!document.fullscreenElement);
  useEffect(() => exitFullScreen, []);
  return (
    <Button
      variant="quiet"
      aria-label="Full screen"
      title="Full screen"
      aria-pressed={isFull}
      onClick={isFull ? exitFullScreen : () => void document.documentElement.requestFullscreen()}
    >
      <Icon name={isFull ? 'shrink' : 'expand'} />
    </Button>
  );
}

/** Zoom, and full screen where the browser has it. An iPhone's does not. */
export function SizeButtons({ zoom: { scale, isFitted, set } }: { zoom: Zoom }) {
  const smaller = STEPS.findLast((step) => step < scale - 0.01) ?? 0;
  const larger = STEPS.find((step) => step > scale + 0.01);
  return (
    <div className="view-bar view-size">
      <output aria-label="Zoom">{Math.round(scale * 100)}%</output>
      <Button variant="quiet" aria-label="Zoom out" title="Zoom out" disabled={isFitted} onClick={() => set(smaller)}>
        <Icon name="minus" />
      </Button>
      <Button variant="quiet" aria-label="Zoom in" title="Zoom in" disabled={!larger} onClick={() => set(larger!)}>
        <Icon name="plus" />
      </Button>
      <Button variant="quiet" title="Show the whole page" disabled={isFitted} onClick={() => set(0)}>
        Fit
      </Button>
      {document.fullscreenEnabled && <FullScreenButton />}
    </div>
  );
}
