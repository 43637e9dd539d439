// The signed-in user. The server checks every request; the UI only avoids offering actions that would be refused.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Session } from "../api/types";

export const SessionContext = createContext<Session | null>(null);

export function useCanOperate(): boolean {
  const role = useContext(SessionContext)?.role;
  return role === "operate" || role === "admin";
}

/** Returns `true` under `squall run --ui`, which has no cluster. */
export function useIsLocal(): boolean {
  return useContext(SessionContext)?.mode === "local";
}
