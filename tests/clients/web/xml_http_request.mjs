// Minimal XMLHttpRequest polyfill for running Strophe.js over BOSH in Node.js.

export class XMLHttpRequest {
  readyState = 0;
  status = 0;
  responseText = "";
  responseXML = null;
  onreadystatechange = () => {};
  #url = "";
  #options = { headers: {} };
  #abort = new AbortController();

  open(method, url) {
    this.#url = url;
    this.#options.method = method;
    this.readyState = 1;
  }

  setRequestHeader(name, value) {
    this.#options.headers[name] = value;
  }

  async send(body) {
    try {
      const response = await fetch(this.#url, { ...this.#options, body, signal: this.#abort.signal });
      this.responseText = await response.text();
      this.responseXML = new DOMParser().parseFromString(this.responseText, "text/xml");
      this.status = response.status;
    } catch {
      // Status 0 signals a network error.
    }
    if (this.#abort.signal.aborted) return;
    this.readyState = 4;
    this.onreadystatechange();
  }

  abort() {
    this.#abort.abort();
  }

  getAllResponseHeaders() {
    return "";
  }
}
