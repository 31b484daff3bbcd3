// Pans, zooms, searches and traces the lineage graph, which the server has laid out.

/** The largest scale, and the least one at which labels are readable, in screen pixels per unit. */
const MAX_SCALE = 2;
const READABLE_SCALE = 0.7;
/** Below this scale, nodes have no labels. */
const LABELED_SCALE = 0.25;
const [NODE_WIDTH, NODE_HEIGHT] = [200, 46];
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

/** A dataset or a group, and the link that draws it. */
class GraphNode {
  upstream = [];
  downstream = [];
  isLabeled = false;
  #columns;

  constructor(link, columnNames) {
    this.link = link;
    this.columnNames = columnNames;
    [this.x, this.y] = link.getAttribute("transform").match(/\d+/g).map(Number);
    this.name = link.firstChild.textContent;
    this.status = link.lastChild.textContent;
  }

  get columns() {
    this.#columns ??= this.columnNames.map((name, index) => ({ node: this, name, index, downstream: [] }));
    return this.#columns;
  }

  /** The columns whose names contain all of these lowercase words. */
  findColumns(words) {
    const fits = (text) => words.every((word) => text.toLowerCase().includes(word));
    return fits(this.columnNames.join(" ")) ? this.columns.filter((column) => fits(column.name)) : [];
  }
}

/** Reads the nodes and the edges from the drawing. */
function readGraph(svg) {
  const names = JSON.parse(svg.dataset.names);
  const columns = JSON.parse(svg.dataset.columns);
  const nodes = [...svg.querySelectorAll("a")].map((link, at) => new GraphNode(link, columns[at].map((name) => names[name])));

  const curves = svg.querySelector(".others path").getAttribute("d").split(/(?=M)/);
  const edges = JSON.parse(svg.dataset.edges).map((ends, at) => {
    const [from, to] = ends.map((end) => nodes[end]);
    from.downstream.push(to);
    to.upstream.push(from);
    return { curve: curves[at], from, to };
  });
  return { nodes, edges };
}

/** Adds the lineage of all columns. It is most of the data, so it is only read when a column is traced. */
function connectColumns(svg, nodes) {
  const columns = nodes.flatMap((node) => node.columns);
  JSON.parse(svg.dataset.origins).forEach((origins, at) => {
    columns[at].upstream = origins.map(([node, index]) => nodes[node].columns[index]);
    columns[at].upstream.forEach((origin) => origin.downstream.push(columns[at]));
  });
}

/** The visible part of the drawing: its center, and its scale. */
class Viewport {
  constructor(svg, nodes) {
    Object.assign(this, { svg, nodes });
    const { x, y, width, height } = svg.viewBox.baseVal;
    this.whole = { x, y, width, height };
    this.measure();
    this.fit(this.whole);

    new ResizeObserver(() => {
      this.measure();
      this.draw();
    }).observe(svg);
  }

  /** Remembers the size on the screen, because reading it after a change forces a layout. */
  measure() {
    Object.assign(this, { width: this.svg.clientWidth, height: this.svg.clientHeight });
  }

  scaleFor({ width, height }) {
    return Math.min(this.width / width, this.height / height, 1);
  }

  fit(box) {
    Object.assign(this, { x: box.x + box.width / 2, y: box.y + box.height / 2, scale: this.scaleFor(box) });
    this.draw();
  }

  /** Shows all of `nodes` if they stay readable, and otherwise the surroundings of `center`. */
  reveal(nodes, center) {
    const [xs, ys] = [nodes.map((node) => node.x), nodes.map((node) => node.y)];
    const [x, y] = [Math.min(...xs) - 30, Math.min(...ys) - 30];
    const box = { x, y, width: Math.max(...xs) - x + NODE_WIDTH + 30, height: Math.max(...ys) - y + NODE_HEIGHT + 30 };
    if (this.scaleFor(box) >= READABLE_SCALE / 2) return this.fit(box);

    Object.assign(this, { x: center.x + NODE_WIDTH / 2, y: center.y + NODE_HEIGHT / 2, scale: READABLE_SCALE });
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
    const [width, height] = [this.width / this.scale, this.height / this.scale];
    const [left, top] = [this.x - width / 2, this.y - height / 2];
    this.svg.setAttribute("viewBox", `${left} ${top} ${width} ${height}`);

    // Text takes most of the time to lay out and to paint, so only the nodes in view have labels.
    const isInView = ({ x, y }) => x + NODE_WIDTH > left && x < left + width && y + NODE_HEIGHT > top && y < top + height;
    for (const node of this.nodes) {
      const isLabeled = this.scale >= LABELED_SCALE && isInView(node);
      if (isLabeled !== node.isLabeled) node.link.classList.toggle("labeled", isLabeled);
      node.isLabeled = isLabeled;
    }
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
  const [othersLayer, tracedLayer] = [".others", ".traced"].map((selector) => svg.querySelector(selector));
  const { nodes, edges } = readGraph(svg);
  const viewport = new Viewport(svg, nodes);

  const choice = (label, node, column) => {
    const button = element("button", { type: "button", onclick: () => select(node, column, true) }, label);
    return element("li", {}, button);
  };
  const list = (title, items) => (items.length ? [element("h3", {}, `${title} (${items.length})`), element("ul", {}, ...items)] : []);
  const nameOf = (column) => `${column.node.name}: ${column.name}`;

  let highlighted = [];

  /** Dims everything except the upstream and the downstream of a node or of one of its columns. */
  function highlight(node, column) {
    if (column && !column.upstream) connectColumns(svg, nodes);

    const start = column ?? node;
    const sides = start ? ["upstream", "downstream"].map((side) => reachable(start, (item) => item[side])) : [];
    const traced = new Set(sides.flatMap((side) => [...side]));
    const tracedNodes = new Set([...traced].map((item) => item.node ?? item));

    const isTraced = ({ from, to }) => column
      ? sides.some((side) => to.columns.some((it) => side.has(it) && it.upstream.some((origin) => origin.node === from && side.has(origin))))
      : sides.some((side) => side.has(from) && side.has(to));
    tracedLayer.firstChild.setAttribute("d", edges.filter(isTraced).map((edge) => edge.curve).join(""));

    // Dimming one layer is much cheaper than dimming each of its elements.
    for (const other of new Set([...highlighted, ...tracedNodes])) {
      const layer = tracedNodes.has(other) ? tracedLayer : othersLayer;
      if (other.link.parentNode !== layer) layer.append(other.link);
      other.link.classList.toggle("selected", other === node);

      const names = column ? other.columns.filter((it) => traced.has(it)).map((it) => it.name).join(", ") : "";
      const text = names.length > 24 ? `${names.slice(0, 23)}…` : names || other.status;
      if (other.link.lastChild.textContent !== text) other.link.lastChild.textContent = text;
    }
    othersLayer.classList.toggle("dimmed", Boolean(node));

    highlighted = [...tracedNodes];
    return highlighted;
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

    const found = nodes.flatMap((node) => {
      const prefix = `${node.name}:`.toLowerCase();
      const remaining = words.filter((word) => !prefix.includes(word));
      if (!remaining.length) return [[node.name, node]];
      return node.findColumns(remaining).map((it) => [nameOf(it), node, it]);
    });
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
