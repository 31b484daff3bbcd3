// Filters the list of datasets in static files, and keeps a served page up to date.

function filterDatasets(form) {
  const links = [...document.querySelectorAll("a[data-words]")];
  form.hidden = false;
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("input", () => {
    const words = form.elements.find.value.toLowerCase().split(/\s+/);
    let found = 0;
    for (const link of links) {
      const fits = words.every((word) => link.dataset.words.includes(word));
      link.closest("tr").hidden = !fits;
      found += fits;
    }
    document.getElementById("found").textContent = `${found.toLocaleString("en")} of ${links.length.toLocaleString("en")} datasets`;
  });
}

/** The HTML that the server sent for each child of `main`. The user may have changed the element since. */
const rendered = new WeakMap();

/** Makes `main` equal `fresh`. Unchanged children stay in place, and so keep their input, focus and scroll position. */
function patch(main, fresh) {
  const unused = [...main.children];
  const children = [...fresh.children].map((child) => {
    const html = child.outerHTML;
    const at = unused.findIndex((old) => rendered.get(old) === html);
    if (at >= 0) return unused.splice(at, 1)[0];
    rendered.set(child, html);
    return child;
  });

  const focused = document.activeElement;
  const log = main.querySelector(".log pre");
  const logPosition = log && log.scrollTop + log.clientHeight < log.scrollHeight - 4 ? log.scrollTop : null;

  unused.forEach((old) => old.remove());
  children.forEach((child, at) => main.children[at] === child || main.insertBefore(child, main.children[at] ?? null));

  scrollLog(logPosition);
  main.dispatchEvent(new Event("refresh"));
  if (!focused.isConnected) {
    const twin = [...main.querySelectorAll("a, pre, #find")].find((it) => it.href === focused.href && it.tagName === focused.tagName);
    twin?.focus({ preventScroll: true });
  }
}

/** Scrolls the log to a position, or else to its end. */
function scrollLog(position) {
  const log = document.querySelector(".log pre");
  if (log) log.scrollTop = position ?? log.scrollHeight;
}

/** Polls the page itself. Each request stands alone, so a new leader or a restarted server needs no special handling. */
async function follow(main) {
  const connection = document.getElementById("connection");
  for (const child of main.children) rendered.set(child, child.outerHTML);

  while (main.dataset.refresh) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * main.dataset.refresh));
    if (document.hidden || !getSelection().isCollapsed) continue;

    let problem = "";
    try {
      const response = await fetch(location.href, { signal: AbortSignal.timeout(10_000) });
      if (response.status === 401) problem = "The session has expired. Reload the page to sign in.";
      else if (response.status === 404) problem = "This page no longer exists.";
      else if (!response.ok) throw new Error(response.statusText);
      else {
        const page = new DOMParser().parseFromString(await response.text(), "text/html");
        const fresh = page.querySelector("main");
        main.dataset.refresh = fresh.dataset.refresh ?? "";
        patch(main, fresh);
        document.querySelector("footer time").replaceWith(page.querySelector("footer time"));
      }
    } catch {
      problem = "Not connected. Retrying…";
    }

    if (connection.textContent !== problem) connection.textContent = problem;
    connection.hidden = !problem;
  }
}

scrollLog(null);
document.querySelectorAll("form[data-filter]").forEach(filterDatasets);
document.querySelectorAll("main[data-refresh]").forEach(follow);
