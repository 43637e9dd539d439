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

export function coloured(text: string, language: keyof typeof PATTERNS): ComponentChildren[] {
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
