// Step runner for the JavaScript client tests. Reports the first failing step and exits.

// Per-step timeout. The client libraries would wait forever for an unresponsive server.
const STEP_TIMEOUT_MS = 120_000;

/** An expected event did not happen. */
export class Failure extends Error {}

/** Print the result of the step. Exit with status 1 if it failed. */
export async function step(name, run) {
  const deadline = new Promise((_, reject) => {
    setTimeout(() => reject(new Failure(`not done after ${STEP_TIMEOUT_MS} ms`)), STEP_TIMEOUT_MS).unref();
  });
  try {
    await Promise.race([run(), deadline]);
  } catch (failure) {
    console.log(`failed: ${name}: ${failure.stack}`);
    process.exit(1);
  }
  console.log(`ok: ${name}`);
}
