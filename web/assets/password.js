// Show/hide toggle for new passwords, in place of a confirmation field.
for (const button of document.querySelectorAll("[data-show-password]")) {
  const field = document.getElementById(button.getAttribute("aria-controls"));
  const show = (isShown) => {
    field.type = isShown ? "text" : "password";
    button.setAttribute("aria-pressed", isShown);
  };
  button.hidden = false;
  button.addEventListener("click", () => show(field.type === "password"));
  // Mask the field before submitting, because browsers save text inputs for autocomplete.
  field.form.addEventListener("submit", () => show(false));
}
