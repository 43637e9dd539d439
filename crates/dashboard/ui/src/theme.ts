// The colour theme: the system's, unless the user chose one.

import { useEffect, useState } from "preact/hooks";

export type Theme = "light" | "dark";

const STORAGE_KEY = "squall-theme";
const CHANGED = "squall-theme-changed";
const systemDark = matchMedia("(prefers-color-scheme: dark)");
const root = document.documentElement;

function systemTheme(): Theme {
  return systemDark.matches ? "dark" : "light";
}

function currentTheme(): Theme {
  const { theme } = root.dataset;
  return theme === "light" || theme === "dark" ? theme : systemTheme();
}

/** Browsers that block storage throw on access. The choice then lasts until the page closes. */
function storage(): Storage | null {
  try {
    return localStorage;
  } catch {
    return null;
  }
}

export function restoreTheme(): void {
  root.dataset.theme = storage()?.getItem(STORAGE_KEY) ?? "";
  systemDark.addEventListener("change", () => dispatchEvent(new Event(CHANGED)));
}

/** Switches the theme. Switching to the system's theme follows the system again. */
export function toggleTheme(): void {
  const next = currentTheme() === "dark" ? "light" : "dark";
  root.dataset.theme = next === systemTheme() ? "" : next;
  storage()?.setItem(STORAGE_KEY, root.dataset.theme);
  dispatchEvent(new Event(CHANGED));
}

export function useTheme(): Theme {
  const [theme, setTheme] = useState(currentTheme);
  useEffect(() => {
    const update = () => setTheme(currentTheme());
    addEventListener(CHANGED, update);
    return () => removeEventListener(CHANGED, update);
  }, []);
  return theme;
}

/** Resolves a colour token such as `--accent` for drawing on a canvas. */
export function resolveColor(token: string): string {
  const probe = document.body.appendChild(document.createElement("span"));
  probe.style.color = `var(${token})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
