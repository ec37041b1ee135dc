// The dashboard: one more client of the API, with no state and no rights of its own.

import { render } from "preact";
import { logIn } from "./api/login";
import { App } from "./app";
import "./styles/index.css";

render(<App />, document.body);
void logIn();
