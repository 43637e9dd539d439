// SQL and TOML with light syntax colouring. The text is never changed.

import type { ComponentChildren } from "preact";

const KEYWORDS =
  "select from where group by having order limit as on join left right full inner outer cross lateral union all " +
  "distinct case when then else end and or not in is null between like with over partition interval cast asc desc " +
  "filter qualify using exists tumble hop session true false";

const PATTERNS = {
  sql: new RegExp(
    `(?<comment>--.*)|(?<string>'[^']*'?)|"[^"]*"|\\b(?<keyword>${KEYWORDS.replaceAll(" ", "|")})\\b`,
    "gi",
  ),
  toml: /^(?<keyword>\[.*\])$|(?<string>'''[\s\S]*?'''|"(?:[^"\\\n]|\\.)*")/gm,
};

function coloured(text: string, language: keyof typeof PATTERNS): ComponentChildren[] {
  const parts: ComponentChildren[] = [];
  let end = 0;
  for (const match of text.matchAll(PATTERNS[language])) {
    const kind = Object.entries(match.groups ?? {}).find(([, value]) => value !== undefined)?.[0];
    parts.push(text.slice(end, match.index), <span class={kind}>{match[0]}</span>);
    end = match.index + match[0].length;
  }
  return [...parts, text.slice(end)];
}

export function Code({ text, language }: { text: string; language: keyof typeof PATTERNS }) {
  return <pre class="source">{coloured(text.trim(), language)}</pre>;
}

/** A range of text in UTF-16 code units. It is null for an error that has no place. */
export interface Span {
  start: number | null;
  end: number | null;
}

function Underlines({ text, errors }: { text: string; errors: Span[] }) {
  const placed = errors.flatMap(({ start, end }) => (start === null ? [] : [{ start, end: end ?? start }]));
  let done = 0;
  const parts = placed
    .toSorted((a, b) => a.start - b.start)
    .flatMap(({ start, end }) => {
      const [plain, from] = [text.slice(done, start), Math.max(start, done)];
      done = Math.max(end, from + 1);
      return [plain, <mark key={from}>{text.slice(from, done) || " "}</mark>];
    });
  return (
    <pre class="underlines" aria-hidden="true">
      {parts}
    </pre>
  );
}

/** The colours and underlines behind an editor's text area. */
export function EditorLayers({
  text,
  language,
  errors,
}: {
  text: string;
  language: keyof typeof PATTERNS;
  errors: Span[];
}) {
  return (
    <>
      <Underlines text={text} errors={errors} />
      <pre class="source" aria-hidden="true">
        {coloured(text, language)}{" "}
      </pre>
    </>
  );
}
