// The root: the sign-in page, or the dashboard.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { apiUrl, type Result, request, SIGNED_OUT } from "../api/http";
import type { Session } from "../api/types";
import { SignIn } from "../pages/sign-in";
import { Dashboard } from "./dashboard";

const RETRY_MS = 2000;

export function App() {
  const [result, setResult] = useState<Result<Session> | "signed-out" | null>(null);

  useLayoutEffect(() => {
    const signedOut = () => setResult("signed-out");
    addEventListener(SIGNED_OUT, signedOut);
    const load = async () => {
      const loaded = await request<Session>("GET", apiUrl(["session"]));
      if (loaded.failure?.status !== 401) setResult(loaded);
      if (loaded.failure?.retry) setTimeout(load, RETRY_MS);
    };
    load();
    return () => removeEventListener(SIGNED_OUT, signedOut);
  }, []);

  useEffect(() => {
    if (result === "signed-out") document.title = "Sign in · Squall";
  }, [result]);

  if (result === "signed-out") return <SignIn onSignedIn={(value) => setResult({ value })} />;
  return <Dashboard session={result} />;
}
