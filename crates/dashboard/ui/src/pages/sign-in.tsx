// Exchanges a token for a session cookie. The page does not store the token.

import { useState } from "preact/hooks";
import { apiUrl, request } from "../api/http";
import type { Failure, Session } from "../api/types";
import { FailureNotice } from "../components/notice";

export function SignIn({ onSignedIn }: { onSignedIn: (session: Session) => void }) {
  const [token, setToken] = useState("");
  const [sending, setSending] = useState(false);
  const [failure, setFailure] = useState<Failure | null>(null);
  const submit = async (event: Event) => {
    event.preventDefault();
    setSending(true);
    const result = await request<Session>("POST", apiUrl(["session"]), { token: token.trim() });
    setSending(false);
    if (result.failure) setFailure(result.failure);
    else onSignedIn(result.value);
  };
  return (
    <main class="gate">
      <form class="card" onSubmit={submit}>
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to Squall</h1>
        <label>
          Token
          <input
            type="password"
            required
            autofocus
            autocomplete="off"
            placeholder="sqt_…"
            value={token}
            onInput={(event) => setToken(event.currentTarget.value)}
          />
        </label>
        <FailureNotice failure={failure} />
        <button type="submit" class="button primary" disabled={sending}>
          Sign in
        </button>
        <p class="muted small">
          An admin can create a token with <code>squall tokens create NAME --role read</code>
        </p>
      </form>
    </main>
  );
}
