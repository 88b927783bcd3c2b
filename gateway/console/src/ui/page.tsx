import { Link } from '@tanstack/react-router';
import { useEffect, type ReactNode } from 'react';

/** Names the browser's tab and bookmarks. */
export function useTitle(title: string) {
  useEffect(() => {
    document.title = `${title} · PSP Edge`;
  }, [title]);
}

interface HeadedProps {
  title: string;
  description?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}

/** A page with its heading. `parent` is the list that it belongs to. */
export function Page({
  title,
  description,
  actions,
  parent,
  children,
}: HeadedProps & { parent?: { to: string; label: string } }) {
  useTitle(title);
  return (
    <>
      <div className="heading page-heading">
        <div>
          {parent && (
            <Link className="parent" to={parent.to} activeOptions={{ exact: true }}>
              ← {parent.label}
            </Link>
          )}
          <h1>{title}</h1>
          {description && <div className="muted">{description}</div>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </div>
      {children}
    </>
  );
}

/** A part of a page with its heading. */
export function Section({ title, description, actions, children }: HeadedProps) {
  return (
    <section className="stack">
      <div className="heading">
        <div>
          <h2>{title}</h2>
          {description && <div className="muted">{description}</div>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </div>
      {children}
    </section>
  );
}

/** A headline figure. Several stand in a `<div className="stats">`. */
export function Stat({ label, value, children }: { label: string; value: ReactNode; children?: ReactNode }) {
  return (
    <div className="card stat">
      <span className="muted">{label}</span>
      <strong>{value}</strong>
      {children && <div className="hint">{children}</div>}
    </div>
  );
}

/** Values by their labels. Those that are null, undefined or false are left out. */
export function Facts({ facts }: { facts: Record<string, ReactNode> }) {
  const given = Object.entries(facts).filter(([, value]) => value != null && value !== false);
  return (
    <dl className="facts">
      {given.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Links that set a parameter of the address. `tabs` has the label of each value. */
export function Tabs({
  label,
  param = 'tab',
  current,
  tabs,
}: {
  label: string;
  param?: string;
  current: string;
  tabs: Record<string, string>;
}) {
  return (
    <nav className="tabs" aria-label={label}>
      {Object.entries(tabs).map(([value, text]) => (
        <Link
          key={value}
          to="."
          search={(old: object) => ({ ...old, [param]: value })}
          resetScroll={false}
          aria-current={value === current ? 'page' : undefined}
        >
          {text}
        </Link>
      ))}
    </nav>
  );
}
