// The sign-in form. The URL stays, so the user arrives at the view that it names.

import {explain} from "./api.js";
import {el, fill} from "./dom.js";
import {refresh} from "./routes.js";
import {sign_in} from "./session.js";
import {field, text_input} from "./widgets.js";

/** @type {(was_signed_in: boolean) => import("./routes.js").Page} */
export function sign_in_page(was_signed_in) {
  const id = text_input({name: "id", required: true, autofocus: true, autocomplete: "username"});
  const secret = el("input", {name: "secret", type: "password", required: true, autocomplete: "current-password"});
  const problem = el("p.notice.bad", {role: "alert"}), submit = el("button.primary", {type: "submit"}, "Sign in");
  const form = el("form.card", {},
    was_signed_in && el("p.notice", {}, "Your session has expired, or its access key has changed. Sign in again."),
    field("Access key name or id", id), field("Secret", secret), problem, submit);
  form.onsubmit = async event => {
    event.preventDefault();
    if (submit.ariaBusy) return;
    submit.ariaBusy = "true";
    try {
      await sign_in(id.value.trim(), secret.value.trim());
      refresh();
    } catch (error) {
      fill(problem, explain(error));
      secret.select();
    }
    submit.ariaBusy = null;
  };
  const help = el("p.soft", {}, "Use the access key and secret of your S3 client. To create one, run ",
    el("code", {}, "cairn access-key create NAME --all PREFIX --s3"));
  const content = [el("div.sign-in", {}, el("img", {src: "icon.svg", alt: ""}), el("h1", {}, "Sign in to Cairn"), form, help)];
  return {title: "Sign in", content};
}
