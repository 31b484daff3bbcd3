// Pans, zooms, searches and traces the lineage graph, which the server has laid out.

/** The largest scale, and the least one at which labels are readable, in screen pixels per unit. */
const MAX_SCALE = 2;
const READABLE_SCALE = 0.7;
const MAX_RESULTS = 12;
/** A pointer that moves less than this many pixels clicks instead of dragging. */
const CLICK_DISTANCE = 5;

function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

/** Everything that `next` reaches from `start`, including `start`. */
function reachable(start, next) {
  const found = new Set([start]);
  for (const item of found) next(item).forEach((other) => found.add(other));
  return found;
}

/** Reads the nodes, their columns and the edges from the drawing. */
function readGraph(svg) {
  const nodes = [...svg.querySelectorAll("a[data-id]")].map((link) => {
    const { e: x, f: y } = link.parentNode.transform.baseVal.getItem(0).matrix;
    const detail = link.querySelector(".detail");
    const name = link.querySelector("title").textContent;
    return { link, x, y, name, detail, status: detail.textContent, upstream: [], downstream: [] };
  });

  const edges = [...svg.querySelectorAll("path[data-edge]")].map((path) => {
    const [from, to] = path.dataset.edge.split(" ").map((at) => nodes[at]);
    from.downstream.push(to);
    to.upstream.push(from);
    return { path, from, to };
  });

  for (const node of nodes) {
    const columns = JSON.parse(node.link.dataset.columns ?? "[]");
    node.columns = columns.map(([name, origins], index) => ({ node, name, index, origins, downstream: [] }));
  }
  for (const column of nodes.flatMap((node) => node.columns)) {
    column.upstream = column.origins.map(([node, index]) => nodes[node].columns[index]);
    column.upstream.forEach((origin) => origin.downstream.push(column));
  }
  return { nodes, edges };
}

/** The visible part of the drawing: its center, and its scale. */
class Viewport {
  constructor(svg) {
    this.svg = svg;
    const { x, y, width, height } = svg.viewBox.baseVal;
    this.whole = { x, y, width, height };
    this.fit(this.whole);
    new ResizeObserver(() => this.draw()).observe(svg);
  }

  scaleFor({ width, height }) {
    return Math.min(this.svg.clientWidth / width, this.svg.clientHeight / height, 1);
  }

  fit(box) {
    Object.assign(this, { x: box.x + box.width / 2, y: box.y + box.height / 2, scale: this.scaleFor(box) });
    this.draw();
  }

  /** Shows all of `nodes` if they stay readable, and otherwise the surroundings of `center`. */
  reveal(nodes, center) {
    const [xs, ys] = [nodes.map((node) => node.x), nodes.map((node) => node.y)];
    const [x, y] = [Math.min(...xs) - 30, Math.min(...ys) - 30];
    const box = { x, y, width: Math.max(...xs) - x + 230, height: Math.max(...ys) - y + 76 };
    if (this.scaleFor(box) >= READABLE_SCALE / 2) return this.fit(box);

    Object.assign(this, { x: center.x + 100, y: center.y + 23, scale: READABLE_SCALE });
    this.draw();
  }

  pan(dx, dy) {
    this.x -= dx / this.scale;
    this.y -= dy / this.scale;
    this.draw();
  }

  /** Zooms around a point of the screen, or else around the center. */
  zoom(factor, point) {
    const frame = this.svg.getBoundingClientRect();
    const dx = point ? point.clientX - frame.left - frame.width / 2 : 0;
    const dy = point ? point.clientY - frame.top - frame.height / 2 : 0;
    const scale = Math.min(MAX_SCALE, Math.max(this.scale * factor, this.scaleFor(this.whole) / 2));

    this.x += dx / this.scale - dx / scale;
    this.y += dy / this.scale - dy / scale;
    this.scale = scale;
    this.draw();
  }

  draw() {
    const [width, height] = [this.svg.clientWidth / this.scale, this.svg.clientHeight / this.scale];
    this.svg.setAttribute("viewBox", `${this.x - width / 2} ${this.y - height / 2} ${width} ${height}`);
    // Text that is too small to read would take most of the time to paint.
    this.svg.classList.toggle("distant", this.scale < 0.25);
  }
}

/** Drags with one pointer, and pinches with two. Calls `onClick` with the target of a pointer that has not moved. */
function addGestures(svg, viewport, signal, onClick) {
  const pointers = new Map();
  let moved = 0;

  svg.addEventListener("pointerdown", (event) => {
    pointers.set(event.pointerId, event);
    moved = 0;
  });
  addEventListener("pointermove", (event) => {
    const before = pointers.get(event.pointerId);
    if (!before) return;
    pointers.set(event.pointerId, event);
    moved += Math.hypot(event.clientX - before.clientX, event.clientY - before.clientY);

    const other = [...pointers.values()].find((pointer) => pointer !== event);
    const distance = (pointer) => Math.hypot(pointer.clientX - other.clientX, pointer.clientY - other.clientY) || 1;
    if (other) viewport.zoom(distance(event) / distance(before), other);
    else viewport.pan(event.clientX - before.clientX, event.clientY - before.clientY);
  }, { signal });
  for (const type of ["pointerup", "pointercancel"]) addEventListener(type, (event) => pointers.delete(event.pointerId), { signal });

  svg.addEventListener("dragstart", (event) => event.preventDefault());
  svg.addEventListener("click", (event) => {
    if (event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    if (moved < CLICK_DISTANCE) onClick(event.target.closest("a"));
  });
  svg.addEventListener("wheel", (event) => {
    event.preventDefault();
    viewport.zoom(Math.exp(-Math.sign(event.deltaY) * Math.min(Math.abs(event.deltaY), 100) / 400), event);
  }, { passive: false });
}

/** Makes a drawing interactive. It continues with the view and the search of the `previous` one, which a refresh has replaced. */
function explore(root, previous) {
  const [svg, tools, panel] = ["svg", ".tools", "#selection"].map((selector) => root.querySelector(selector));
  tools.hidden = panel.hidden = false;
  const { nodes, edges } = readGraph(svg);
  const viewport = new Viewport(svg);

  const choice = (label, node, column) => {
    const button = element("button", { type: "button", onclick: () => select(node, column, true) }, label);
    return element("li", {}, button);
  };
  const list = (title, items) => (items.length ? [element("h3", {}, `${title} (${items.length})`), element("ul", {}, ...items)] : []);
  const nameOf = (column) => `${column.node.name}: ${column.name}`;

  /** Dims everything except the upstream and the downstream of a node or of one of its columns. */
  function highlight(node, column) {
    const start = column ?? node;
    const sides = start ? ["upstream", "downstream"].map((side) => reachable(start, (item) => item[side])) : [];
    const nodeSides = sides.map((side) => new Set([...side].map((item) => item.node ?? item)));
    const traced = new Set(sides.flatMap((side) => [...side]));

    const isTraced = ({ from, to }) => column
      ? sides.some((side) => to.columns.some((it) => side.has(it) && it.upstream.some((origin) => origin.node === from && side.has(origin))))
      : nodeSides.some((side) => side.has(from) && side.has(to));
    edges.forEach((edge) => edge.path.classList.toggle("traced", isTraced(edge)));

    for (const other of nodes) {
      other.link.classList.toggle("traced", nodeSides.some((side) => side.has(other)));
      other.link.classList.toggle("selected", other === node);
      const names = other.columns.filter((it) => traced.has(it)).map((it) => it.name).join(", ");
      const text = names.length > 24 ? `${names.slice(0, 23)}…` : names || other.status;
      if (other.detail.textContent !== text) other.detail.textContent = text;
    }
    svg.classList.toggle("tracing", Boolean(node));
    return nodeSides.flatMap((side) => [...side]);
  }

  function select(node, column, reveals) {
    const traced = highlight(node, column);
    const fragment = node ? `#${node.link.dataset.id}${column ? `/${column.index}` : ""}` : location.pathname;
    history.replaceState(null, "", fragment);
    if (!node) return panel.replaceChildren(element("p", {}, "Select a node to trace its lineage. Drag to pan, and scroll to zoom."));
    if (reveals) viewport.reveal(traced, node);

    const neighbors = (side) => (column ?? node)[side].map((it) => (column ? choice(nameOf(it), it.node, it) : choice(it.name, it)));
    const title = element("a", { href: node.link.getAttribute("href") }, node.name);
    const hadFocus = panel.contains(document.activeElement);
    panel.replaceChildren(
      element("h2", {}, title),
      element("p", {}, column ? `Column ${column.name}` : node.status),
      ...list("Upstream", neighbors("upstream")),
      ...list("Downstream", neighbors("downstream")),
      ...list("Trace a column", node.columns.map((it) => choice(it.name, node, it))),
    );
    if (hadFocus) title.focus({ preventScroll: true });
  }

  function search() {
    const words = tools.elements.find.value.toLowerCase().split(/\s+/).filter(Boolean);
    if (!words.length) return select();

    const fits = (text) => words.every((word) => text.toLowerCase().includes(word));
    const found = nodes.flatMap((node) => (fits(node.name) ? [[node.name, node]] : node.columns.filter((it) => fits(nameOf(it))).map((it) => [nameOf(it), node, it])));
    panel.replaceChildren(
      element("h2", {}, `${found.length.toLocaleString("en")} found`),
      element("ul", {}, ...found.slice(0, MAX_RESULTS).map((result) => choice(...result))),
    );
    return found[0];
  }

  const listeners = new AbortController();
  addGestures(svg, viewport, listeners.signal, (link) => select(nodes.find((node) => node.link === link)));
  svg.addEventListener("dblclick", (event) => {
    const link = event.target.closest("a");
    if (link) location.href = link.getAttribute("href");
  });
  tools.addEventListener("input", search);
  tools.addEventListener("submit", (event) => {
    event.preventDefault();
    const [, node, column] = search() ?? [];
    if (node) select(node, column, true);
  });
  tools.addEventListener("click", ({ target: { dataset: { zoom } } }) => {
    if (zoom === "fit") viewport.fit(viewport.whole);
    else if (zoom) viewport.zoom(Number(zoom));
  });

  const [id, index] = location.hash.slice(1).split("/");
  const linked = nodes.find((node) => node.link.dataset.id === id);
  select(linked, linked?.columns[index], !previous);

  if (previous) {
    previous.listeners.abort();
    const { x, y, scale } = previous.viewport;
    Object.assign(viewport, { x, y, scale }).draw();

    tools.elements.find.value = previous.tools.elements.find.value;
    if (!linked) search();
  }
  return { root, tools, viewport, listeners };
}

let explored;
function exploreNewGraph() {
  const root = document.getElementById("graph");
  if (root && root !== explored?.root) explored = explore(root, explored);
}

exploreNewGraph();
document.querySelector("main")?.addEventListener("refresh", exploreNewGraph);
