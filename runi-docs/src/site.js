// The search of the site. It ranks sections as `search.rs` does.

const TOP = new URL(".", document.currentScript.src);
const SHOWN = 30;
const [form, input, results, article] = ["form", "input", "#results", "article"].map((selector) => document.querySelector(selector));

// The sections are a megabyte, so only a search loads them.
let loading;
const load = () => (loading ??= new Promise((onload) => document.head.append(element("script", { src: new URL("sections.js", TOP), onload }))));

function element(name, properties, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

function stem(word) {
  const ending = ["ing", "ed", "es", "s", "e"].find((ending) => word.endsWith(ending) && word.length - ending.length >= 4);
  return ending ? word.slice(0, -ending.length) : word;
}

function score([, page, heading, text, weight], stems) {
  [page, heading, text] = [page, heading, text].map((text) => text.toLowerCase());
  const scores = stems.map((stem) => 10 * heading.includes(stem) + 3 * page.includes(stem) + text.split(stem, 6).length - 1);
  return scores.includes(0) ? 0 : weight * scores.reduce((sum, score) => sum + score);
}

const isSuperseded = (section) => section[5];

function hit([file, page, heading, text], stems) {
  const stem = stems.find((stem) => text.toLowerCase().includes(stem)) ?? "";
  const at = text.toLowerCase().indexOf(stem);
  const [start, end] = [at > 70 ? text.indexOf(" ", at - 70) + 1 : 0, at + stem.length];
  const link = element("a", { href: new URL(file, TOP), onclick: () => show("") }, page === heading ? page : `${page} › ${heading}`);
  const excerpt = [start ? "… " : "", text.slice(start, at), element("mark", {}, text.slice(at, end)), text.slice(end, end + 130), " …"];
  return element("li", {}, link, element("p", {}, ...excerpt));
}

async function show(words) {
  input.value = words;
  const stems = words.toLowerCase().split(/\s+/).filter(Boolean).map(stem);
  if (stems.length) {
    await load();
    if (input.value !== words) return;
    const found = window.sections.map((section) => [score(section, stems), section]).filter(([score]) => score);
    found.sort(([a, first], [b, second]) => isSuperseded(first) - isSuperseded(second) || b - a);
    const title = found.length === 1 ? "1 section has these words" : `${found.length || "No"} sections have these words`;
    results.replaceChildren(element("h1", {}, title), element("ol", {}, ...found.slice(0, SHOWN).map(([, section]) => hit(section, stems))));
    scrollTo(0, 0);
  }
  [results.hidden, article.hidden] = [!stems.length, stems.length > 0];
}

form.hidden = false;
input.oninput = () => show(input.value);
form.onsubmit = (event) => {
  event.preventDefault();
  if (!results.hidden) results.querySelector("a")?.click();
};
onkeydown = (event) => {
  if (event.key === "Escape") show("");
  if (event.key === "/" && event.target !== input) {
    event.preventDefault();
    input.focus();
  }
};
