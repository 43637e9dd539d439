// A search box that jumps to a page, topology, view, component or worker.

import { useState } from "preact/hooks";
import { Dialog, IconButton } from "../components/controls";
import { Icon } from "../components/icon";

const SHOWN = 10;

export interface Destination {
  title: string;
  kind: string;
  href: string;
}

export function Palette({ destinations, onClose }: { destinations: Destination[]; onClose: () => void }) {
  const [text, setText] = useState("");
  const [active, setActive] = useState(0);
  const position = (it: Destination) => it.title.toLowerCase().indexOf(text.trim().toLowerCase());
  const matches = destinations.filter((it) => position(it) >= 0).sort((a, b) => position(a) - position(b));
  const shown = matches.slice(0, SHOWN);

  const onKeyDown = (event: KeyboardEvent) => {
    const chosen = shown[active];
    if (event.key === "ArrowDown") setActive((active + 1) % shown.length || 0);
    else if (event.key === "ArrowUp") setActive((active + shown.length - 1) % shown.length || 0);
    else if (event.key === "Enter" && chosen) {
      location.assign(chosen.href);
      onClose();
    } else return;
    event.preventDefault();
  };

  return (
    <Dialog label="Go to" class="palette" onClose={onClose}>
      <div class="dialog-header">
        <Icon name="search" />
        <input
          type="text"
          role="combobox"
          aria-label="Go to"
          aria-expanded={shown.length > 0}
          aria-controls="destinations"
          aria-activedescendant={shown[active] && `destination-${active}`}
          placeholder="Go to a page, topology, component or worker"
          value={text}
          onKeyDown={onKeyDown}
          onInput={(event) => {
            setText(event.currentTarget.value);
            setActive(0);
          }}
        />
        <IconButton icon="close" label="Close" onClick={onClose} />
      </div>
      <div id="destinations" role="listbox" aria-label="Results" hidden={shown.length === 0}>
        {shown.map((it, index) => (
          <a
            key={index}
            id={`destination-${index}`}
            role="option"
            aria-selected={index === active}
            tabIndex={-1}
            href={it.href}
            onClick={onClose}
          >
            <span class="truncate">{it.title}</span>
            <span class="muted small">{it.kind}</span>
          </a>
        ))}
      </div>
      {shown.length === 0 && <p class="empty">No matches</p>}
    </Dialog>
  );
}
