import { render } from "preact";
import { App } from "./shell/app";
import { restoreTheme } from "./theme";

restoreTheme();
render(<App />, document.getElementById("app") ?? document.body);
