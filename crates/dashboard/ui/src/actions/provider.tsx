// Action buttons. The dialog lives at the root, so it outlasts a button that a live update removes.

import { type ComponentChildren, createContext } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import type { Action, Done, GraphNode } from "../api/types";
import { Icon, type IconName } from "../components/icon";
import { Message, Notice, Warnings } from "../components/notice";
import { useCanOperate } from "../shell/session";
import { ActionDialog, type Proposal, VERBS } from "./dialog";

const TOAST_MS = 6000;

const Propose = createContext<(proposal: Proposal) => void>(() => {});

export function ActionProvider({ children }: { children: ComponentChildren }) {
  const [proposal, setProposal] = useState<Proposal | null>(null);
  const [toast, setToast] = useState<Done | null>(null);
  useEffect(() => {
    if (!toast) return;
    const timer = setTimeout(() => setToast(null), TOAST_MS);
    return () => clearTimeout(timer);
  }, [toast]);
  const onDone = (done: Done) => {
    setProposal(null);
    setToast(done);
  };
  return (
    <Propose.Provider value={setProposal}>
      {children}
      {proposal && <ActionDialog proposal={proposal} onDone={onDone} onClose={() => setProposal(null)} />}
      <div class="toast" role="status">
        {toast && <Notice tone="green" title={<Message text={toast.done} />} />}
        {toast && <Warnings warnings={toast.warnings} />}
      </div>
    </Propose.Provider>
  );
}

export function ActionButton({ action, icon, nodes }: { action: Action; icon?: IconName; nodes?: GraphNode[] }) {
  const propose = useContext(Propose);
  const allowed = useCanOperate();
  return (
    <button
      type="button"
      class={action.action === "kill" ? "button text-red" : "button"}
      disabled={!allowed}
      title={allowed ? undefined : "This action needs the operate role"}
      onClick={() => propose({ action, nodes: nodes ?? [] })}
    >
      {icon && <Icon name={icon} />}
      {VERBS[action.action]}
    </button>
  );
}
