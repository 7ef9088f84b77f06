// Moves the bar of each import that is being booked, and shows the outcome in its place at the end.

async function update(cell) {
  const response = await fetch(cell.dataset.progress);
  const { state, done, total, outcome } = await response.json();
  if (outcome) {
    cell.textContent = outcome;
    delete cell.dataset.progress;
  } else if (total) {
    Object.assign(cell.querySelector("progress"), { max: total, value: done });
    cell.querySelector("span").textContent = `${done} of ${total}`;
  } else {
    cell.querySelector("span").textContent = state;
  }
}

async function poll() {
  const cells = document.querySelectorAll("[data-progress]");
  // One request at a time. One that fails is repeated in the next round.
  for (const cell of cells) await update(cell).catch(console.error);
  if (cells.length) setTimeout(poll, 1000);
}

poll();
