// Polls until the server has restarted, detected by a new instance ID, then navigates to the next page.
const link = document.querySelector("[data-instance]");
async function check() {
  try {
    const response = await fetch(link.href, { cache: "no-store" });
    const text = await response.text();
    if (response.ok && !text.includes(link.dataset.instance)) {
      location.replace(link.href);
      return;
    }
  } catch {
    // Still restarting.
  }
  setTimeout(check, 500);
}
setTimeout(check, 500);
