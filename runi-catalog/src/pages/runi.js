// Files cannot answer a query, so their list of datasets is filtered here. A server needs no script.
const form = document.querySelector("form[data-filter]");
if (form) {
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
