// The building blocks of a page.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Icon, type IconName } from "./icon";

/** The time that the browser gets to finish drawing a frame before more work starts. */
const DRAW_MS = 50;

type Children = { children?: ComponentChildren };

export function PageHeader(props: { title: string; badges?: ComponentChildren; note?: ComponentChildren } & Children) {
  useEffect(() => {
    document.title = `${props.title} · Squall`;
  }, [props.title]);
  return (
    <header class="page-header">
      <div>
        <div class="row">
          <h1>{props.title}</h1>
          {props.badges}
        </div>
        {props.note && <p class="muted">{props.note}</p>}
      </div>
      <div class="row">{props.children}</div>
    </header>
  );
}

interface CardProps extends Children {
  title: string;
  note?: ComponentChildren;
  tools?: ComponentChildren;
  class?: string;
}

export function Card({ title, note, tools, class: extra = "", children }: CardProps) {
  return (
    <section class={`card ${extra}`} aria-label={title}>
      <header>
        <div class="row">
          <h2>{title}</h2>
          {note && <span class="muted row">{note}</span>}
        </div>
        {tools && <div class="row">{tools}</div>}
      </header>
      {children}
    </section>
  );
}

export function Stat({
  label,
  value,
  note,
  bad,
}: {
  label: string;
  value: string;
  note?: ComponentChildren;
  bad?: boolean;
}) {
  return (
    <div class="stat">
      <dt>{label}</dt>
      <dd class={bad ? "stat-value text-red" : "stat-value"}>{value}</dd>
      {note && <dd class="muted small">{note}</dd>}
    </div>
  );
}

/** A list of labelled values. */
export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {facts.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Empty({ icon, title, children }: { icon: IconName; title: string } & Children) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children}
    </div>
  );
}

export function Loading({ label = "Loading" }: { label?: string }) {
  return (
    <div class="empty" role="status">
      <span class="spinner" />
      {label}…
    </div>
  );
}

/** Returns a ref for an element, and that element's current width. */
export function useWidth() {
  const ref = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const element = ref.current;
    if (!element) return;
    const observer = new ResizeObserver(() => setWidth(element.clientWidth));
    observer.observe(element);
    setWidth(element.clientWidth);
    return () => observer.disconnect();
  }, []);
  return [ref, width] as const;
}

/** Returns `false` until the component's first frame is drawn, so that content outside the viewport can wait. */
export function useDrawn(): boolean {
  const [drawn, setDrawn] = useState(false);
  useLayoutEffect(() => {
    const frame = requestAnimationFrame(() => setTimeout(() => setDrawn(true), DRAW_MS));
    return () => cancelAnimationFrame(frame);
  }, []);
  return drawn;
}
