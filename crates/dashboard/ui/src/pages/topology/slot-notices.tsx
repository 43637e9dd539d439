// Names the slots whose logs or tuples are missing from a stream.

import { useState } from "preact/hooks";
import type { Slot } from "../../api/types";
import { Message, Notice } from "../../components/notice";
import { sentence, slotName } from "../../format";

type Notices = ReadonlyMap<string, string>;

/** Keeps each slot's latest notice, until that slot sends a batch without one. */
export function useSlotNotices() {
  const [notices, setNotices] = useState<Notices>(new Map());
  const record = ({ slot, notice }: { slot: Slot | null; notice: string }) =>
    setNotices((old) => {
      const name = slot ? `Slot ${slotName(slot)}: ` : "";
      if ((old.get(name) ?? "") === notice) return old;
      const next = new Map(old);
      if (notice) next.set(name, notice);
      else next.delete(name);
      return next;
    });
  return { notices, record, clear: () => setNotices(new Map()) };
}

export function SlotNotices({ notices }: { notices: Notices }) {
  return (
    <>
      {[...notices].map(([slot, text]) => (
        <Notice key={slot} tone="amber" title={<Message text={sentence(slot + text)} />} />
      ))}
    </>
  );
}
