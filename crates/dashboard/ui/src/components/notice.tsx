// Problems and their fixes.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Concern, Failure, Health } from "../api/types";
import { plural, sentence } from "../format";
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
}

export function Notice({ tone, title, code, alert, children }: NoticeProps) {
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

function ConcernNotice({ concern, own }: { concern: Concern; own: boolean }) {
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
    <Notice tone={concern.health} title={title} code={concern.code}>
      {concern.next_step && (
        <>
          Next step: <Message text={concern.next_step} />
        </>
      )}
    </Notice>
  );
}

/** Lists problems, worst first. Those of `subject`, which the page is about, do not repeat its name. */
export function Concerns({ concerns, subject }: { concerns: Concern[]; subject?: string }) {
  const [all, setAll] = useState(false);
  if (concerns.length === 0) return null;
  const hidden = concerns.length - CONCERNS_SHOWN;
  return (
    <section class="concerns" aria-label="Problems">
      {concerns
        .toSorted(worstFirst)
        .slice(0, all ? undefined : CONCERNS_SHOWN)
        .map((concern, index) => (
          <ConcernNotice key={index} concern={concern} own={concern.subject === subject} />
        ))}
      {hidden > 0 && (
        <button type="button" class="button" onClick={() => setAll(!all)}>
          {all ? "Show fewer" : `Show ${plural(hidden, "more problem")}`}
        </button>
      )}
    </section>
  );
}
