const table = document.getElementById("results");
const body = table.tBodies[0];
const headings = [...table.tHead.rows[0].cells];
const names = new Intl.Collator(undefined, { numeric: true });

function sortBy(heading) {
  const sign = heading.getAttribute("aria-sort") === "ascending" ? -1 : 1;
  headings.forEach((other) => other.removeAttribute("aria-sort"));
  heading.setAttribute("aria-sort", sign > 0 ? "ascending" : "descending");
  const entries = [...body.rows].map((row) => {
    const cell = row.cells[heading.cellIndex];
    return { row, value: cell.dataset.value, text: cell.textContent };
  });
  entries.sort((a, b) => {
    if (a.value === undefined) return sign * names.compare(a.text, b.text);
    // A figure that was not measured is last in both directions.
    if (a.value === "" || b.value === "") return (a.value === "") - (b.value === "");
    return sign * (a.value - b.value);
  });
  // Removing thousands of rows one by one is slow.
  body.replaceChildren();
  entries.forEach(({ row }) => body.append(row));
}

function enlarge(event) {
  event.target.closest(".pair")?.classList.toggle("large");
}

headings.forEach((heading) => heading.querySelector("button")?.addEventListener("click", () => sortBy(heading)));
body.addEventListener("click", enlarge);
body.addEventListener("keydown", (event) => {
  if (event.key === "Enter") enlarge(event);
  if (event.key === "Escape") event.target.classList.remove("large");
});
