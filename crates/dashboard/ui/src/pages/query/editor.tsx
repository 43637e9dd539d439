// A text area for SQL. Layers behind it, which wrap as it does, show colours, errors and suggestions.

import type { RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { EditorLayers } from "../../components/code";
import type { Catalog, QueryError, QueryTable } from "./api";
import { type Completion, complete } from "./complete";

interface EditorProps {
  area: RefObject<HTMLTextAreaElement | null>;
  sql: string;
  catalog: Catalog;
  inputs: QueryTable[];
  errors: QueryError[];
  onChange: (sql: string) => void;
  onRun: () => void;
}

/** Replaces the selection as typing does, so that the change can be undone. */
export function insert(area: HTMLTextAreaElement | null, text: string): void {
  area?.focus();
  document.execCommand("insertText", false, text);
}

function Suggestions(props: {
  sql: string;
  completion: Completion;
  active: number;
  onAccept: (index: number) => void;
}) {
  const { sql, completion, active, onAccept } = props;
  const [anchor, list] = [useRef<HTMLSpanElement>(null), useRef<HTMLDivElement>(null)];
  useLayoutEffect(() => {
    const [at, box] = [anchor.current, list.current];
    if (!at || !box) return;
    box.style.left = `clamp(0px, ${at.offsetLeft}px, 100% - ${box.offsetWidth}px)`;
    box.style.top = `${at.offsetTop + at.offsetHeight + 4}px`;
  });
  return (
    <>
      <pre class="anchor" aria-hidden="true">
        {sql.slice(0, completion.start)}
        <span ref={anchor}>{sql.slice(completion.start, completion.end) || " "}</span>
      </pre>
      <div ref={list} id="suggestions" role="listbox" aria-label="Suggestions">
        {completion.suggestions.map(({ label, detail }, index) => (
          <div
            key={index}
            id={`suggestion-${index}`}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            onMouseDown={(event) => {
              // The text area keeps the focus.
              event.preventDefault();
              onAccept(index);
            }}
          >
            <samp class="truncate">{label}</samp>
            <span class="muted small">{detail}</span>
          </div>
        ))}
      </div>
    </>
  );
}

export function Editor({ area, sql, catalog, inputs, errors, onChange, onRun }: EditorProps) {
  const [asked, setAsked] = useState<{ caret: number; requested: boolean } | null>(null);
  const [chosen, setActive] = useState(0);
  // The suggestions follow `inputs`, whose columns arrive with the next check.
  const completion = asked && complete(sql, asked.caret, catalog, inputs, asked.requested);
  const count = completion?.suggestions.length ?? 0;
  const active = chosen < count ? chosen : 0;
  const ask = (requested: boolean) => {
    setAsked({ caret: area.current?.selectionStart ?? 0, requested });
    setActive(0);
  };
  const close = () => setAsked(null);
  const accept = (index: number) => {
    if (!completion) return;
    area.current?.setSelectionRange(completion.start, completion.end);
    insert(area.current, completion.suggestions[index]?.insert ?? "");
    close();
  };

  const onKeyDown = (event: KeyboardEvent) => {
    const { key, ctrlKey, metaKey, shiftKey, isComposing } = event;
    if (isComposing) return;
    if (key === "Enter" && (ctrlKey || metaKey)) {
      close();
      onRun();
    } else if (key === " " && ctrlKey) ask(true);
    else if (completion && key === "ArrowDown") setActive((active + 1) % count);
    else if (completion && key === "ArrowUp") setActive((active + count - 1) % count);
    else if (completion && !shiftKey && (key === "Enter" || key === "Tab")) accept(active);
    else return /^(Escape|Arrow|Home|End|Page)/.test(key) && close();
    event.preventDefault();
  };

  return (
    <div class="editor">
      <EditorLayers text={sql} language="sql" errors={errors} />
      <textarea
        ref={area}
        value={sql}
        placeholder="SELECT * FROM 'data.csv'"
        spellcheck={false}
        autocapitalize="off"
        aria-label="SQL"
        aria-invalid={errors.length > 0}
        aria-autocomplete="list"
        aria-controls={completion ? "suggestions" : undefined}
        aria-activedescendant={completion ? `suggestion-${active}` : undefined}
        onInput={(event) => {
          onChange(event.currentTarget.value);
          ask(false);
        }}
        onKeyDown={onKeyDown}
        onClick={close}
        onBlur={close}
      />
      {completion && <Suggestions sql={sql} completion={completion} active={active} onAccept={accept} />}
    </div>
  );
}
