// The card under the graph that shows the selected component or edge.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { IconButton } from "../../components/controls";
import { Card } from "../../components/layout";
import { topologyHref } from "../../router";

interface SelectionProps {
  topology: string;
  title: string;
  note?: ComponentChildren;
  tools?: ComponentChildren;
  children: ComponentChildren;
}

/** Scrolls into view and takes the focus when it opens. Escape closes it. */
export function Selection({ topology, title, note, tools, children }: SelectionProps) {
  const ref = useRef<HTMLDivElement>(null);
  const close = () => location.assign(topologyHref(topology));
  useEffect(() => {
    const opener = document.activeElement;
    const element = ref.current;
    element?.focus({ preventScroll: true });
    element?.querySelector("header")?.scrollIntoView({ block: "nearest" });
    return () => {
      const lostFocus = document.activeElement === document.body || element?.contains(document.activeElement);
      if (lostFocus && (opener instanceof SVGElement || opener instanceof HTMLElement)) opener.focus();
    };
  }, []);
  const allTools = (
    <>
      {tools}
      <IconButton icon="close" label="Close" onClick={close} />
    </>
  );
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: Escape is a shortcut for the close button inside
    <div ref={ref} class="selection" tabIndex={-1} onKeyDown={(event) => event.key === "Escape" && close()}>
      <Card title={title} note={note} tools={allTools}>
        {children}
      </Card>
    </div>
  );
}
