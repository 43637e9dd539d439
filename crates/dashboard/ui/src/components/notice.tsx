// Problems and their fixes.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Concern, Failure, Health } from "../api/types";
import { number, plural, sentence } from "../format";
import { subjectHref } from "../router";
import { Icon, type IconName } from "./icon";
import type { Tone } from "./status";

const ICONS: Record<Tone, IconName> = { green: "ok", amber: "warning", red: "error", unknown: "info", accent: "info" };
const SEVERITY: Record<Health, number> = { red: 0, amber: 1, unknown: 2, green: 3 };
const CONCERNS_SHOWN = 3;

export function worstFirst(a: { health: Health }, b: { health: Health }): number {
  return SEVERITY[a.health] - SEVERITY[b.health];
}

/** Shows a message of the API, with the parts between backticks as code. */
export function Message({ text }: { text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

interface NoticeProps {
  tone: Tone;
  title: ComponentChildren;
  code?: string;
  alert?: boolean;
  children?: ComponentChildren;
  /** Content below the text. */
  footer?: ComponentChildren;
}

export function Notice({ tone, title, code, alert, children, footer }: NoticeProps) {
  return (
    <div class={`notice tone-${tone}`} role={alert ? "alert" : undefined}>
      <Icon name={ICONS[tone]} />
      <div>
        {code && (
          <code class="code" title={`For details, run: squall explain ${code}`}>
            {code}
          </code>
        )}
        <strong>{title}</strong>
        {children && <p>{children}</p>}
        {footer}
      </div>
    </div>
  );
}

export function FailureNotice({ failure }: { failure: Failure | null | undefined }) {
  if (!failure) return null;
  return (
    <Notice tone="red" title={<Message text={sentence(failure.cause)} />} code={failure.code} alert>
      {failure.next_step && <Message text={sentence(failure.next_step)} />}
    </Notice>
  );
}

export function Warnings({ warnings }: { warnings: string[] }) {
  return (
    <>
      {warnings.map((warning) => (
        <Notice key={warning} tone="amber" title={<Message text={sentence(warning)} />} />
      ))}
    </>
  );
}

/** A problem and the problems that follow from it. */
interface Group {
  concern: Concern;
  consequences: Concern[];
}

/** Replaces the problems that several executors have in common with one that counts them. */
function withoutRepeats(concerns: Concern[]): Concern[] {
  const keyOf = (it: Concern) => (it.subject.startsWith("executor ") ? `${it.code} ${it.cause}` : it);
  const counts = new Map<unknown, number>();
  const first = concerns.filter((it) => counts.set(keyOf(it), (counts.get(keyOf(it)) ?? 0) + 1).get(keyOf(it)) === 1);
  return first.map((it) => {
    const others = (counts.get(keyOf(it)) ?? 1) - 1;
    return others > 0 ? { ...it, subject: `${it.subject} and ${number(others)} more` } : it;
  });
}

function grouped(concerns: Concern[]): Group[] {
  const groups: Group[] = [];
  for (const concern of withoutRepeats(concerns)) {
    const cause = concern.consequence ? groups.at(-1) : undefined;
    if (cause) cause.consequences.push(concern);
    else groups.push({ concern, consequences: [] });
  }
  return groups;
}

function Consequences({ concern, consequences }: Group) {
  if (consequences.length === 0) return null;
  return (
    <details class="consequences">
      <summary>{plural(consequences.length, "consequence")}</summary>
      <ul>
        {consequences.map((it, index) => (
          <li key={index}>
            <Message text={sentence(it.subject === concern.subject ? it.cause : `${it.subject}: ${it.cause}`)} /> (
            {it.code})
          </li>
        ))}
      </ul>
    </details>
  );
}

function ConcernNotice({ group, own }: { group: Group; own: boolean }) {
  const { concern } = group;
  const link = subjectHref(concern.subject);
  const subject = sentence(concern.subject);
  const title = own ? (
    <Message text={sentence(concern.cause)} />
  ) : (
    <>
      {link ? <a href={link}>{subject}</a> : subject}
      {subject && ": "}
      <Message text={concern.cause} />
    </>
  );
  return (
    <Notice tone={concern.health} title={title} code={concern.code} footer={<Consequences {...group} />}>
      {concern.next_step && (
        <>
          Next step: <Message text={concern.next_step} />
        </>
      )}
    </Notice>
  );
}

/** Lists problems, worst first, with their consequences folded. Those of `subject` do not repeat its name. */
export function Concerns({ concerns, subject }: { concerns: Concern[]; subject?: string }) {
  const [all, setAll] = useState(false);
  if (concerns.length === 0) return null;
  const groups = grouped(concerns).toSorted((a, b) => worstFirst(a.concern, b.concern));
  const hidden = groups.length - CONCERNS_SHOWN;
  return (
    <section class="concerns" aria-label="Problems">
      {groups.slice(0, all ? undefined : CONCERNS_SHOWN).map((group, index) => (
        <ConcernNotice key={index} group={group} own={group.concern.subject === subject} />
      ))}
      {hidden > 0 && (
        <button type="button" class="button" onClick={() => setAll(!all)}>
          {all ? "Show fewer" : `Show ${plural(hidden, "more problem")}`}
        </button>
      )}
    </section>
  );
}
