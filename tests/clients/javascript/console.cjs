// Drives the web console with Chromium against a `quorate dev` that it starts: node console.cjs BINARY IMAGE BASE_PORT
// With CONSOLE_SCREENSHOTS=DIR it checks and saves every page in both themes and both widths.
/* global process, console, fetch, document, window, URLSearchParams */
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { existsSync, readFileSync, readdirSync, mkdtempSync, rmSync, writeFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { setTimeout: sleep } = require("node:timers/promises");
const { AxeBuilder } = require("@axe-core/playwright");
const { chromium } = require("playwright-core");

const [binary, image, basePort] = process.argv.slice(2);
const origins = [0, 10, 20].map((offset) => `http://127.0.0.1:${Number(basePort) + offset}`);
const screenshots = process.env.CONSOLE_SCREENSHOTS;
const data = mkdtempSync(`${tmpdir()}/console-`);
const MARKUP = '<img src=x onerror="window.injected=1">';
const LIMIT_MS = 60000;
const env = {
  ...process.env, QUORATE_ENDPOINTS: origins.join(), AWS_ENDPOINT_URL_ECS: origins[0], AWS_REGION: "us-east-1",
  AWS_ACCESS_KEY_ID: "AKIAQUORATEDEV000000",
};
// `quorate env` creates the key that `quorate dev` will use.
env.AWS_SECRET_ACCESS_KEY = execFileSync(binary, ["env"], { encoding: "utf8" }).match(/AWS_SECRET_ACCESS_KEY='?([^'\s]+)/)[1];
const quorate = (words, input = "", more = {}) => execFileSync(binary, words, { env: { ...env, ...more }, input, encoding: "utf8" });
const json = (...words) => JSON.parse(quorate([...words, "--output", "json"]));
const pidOf = (report, address) => Number(report.match(new RegExp(`(\\d+) +${address}`))[1]);
const step = (name) => console.log(`${process.uptime().toFixed(0)} s: ${name}`);

async function until(what, check) {
  const deadline = Date.now() + LIMIT_MS;
  while (!(await check())) {
    assert(Date.now() < deadline, `timed out: ${what}`);
    await sleep(200);
  }
}

const visit = (page, path) => page.goto(`${origins[0]}/console/${path}`);
const follow = (page, name) => page.locator("main").getByRole("link", { name, exact: true }).first().click();
const press = (page, name) => page.getByRole("button", { name, exact: true }).click();
const see = (page, text, within = "main") => page.locator(within).getByText(text).first().waitFor();
// The disk of the machine that runs the test may really be filling, and pages then say that first.
const DISK_WARNING = /less than 10% of its|A node stops when this disk is full/;
const diskWarnings = () => json("status").attention.items.filter((item) => DISK_WARNING.test(item.detail));
const instanceBadge = (usual) => (diskWarnings().some((item) => item.kind === "instance") ? "Degraded" : usual);

const findings = [];

/** Notes serious findings of axe, and content that is wider than the window. */
async function inspect(page, name) {
  const looks = screenshots ? [["light", 1280], ["dark", 1280], ["dark", 390], ["light", 390]] : [name.length % 2 ? ["light", 1280] : ["dark", 390]];
  for (const [colorScheme, width] of looks) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    if (screenshots) await page.screenshot({ path: `${screenshots}/${name}-${colorScheme}-${width}.png`, fullPage: true, caret: "initial" });
    const look = `${name}, ${colorScheme}, ${width} px`;
    if (await page.evaluate(() => document.documentElement.scrollWidth > window.innerWidth)) findings.push(`${look}: too wide`);
    assert(await page.evaluate(() => !window.injected), look);
    if (screenshots && (colorScheme === "dark") !== (width === 390)) continue;
    const { violations } = await new AxeBuilder({ page }).setLegacyMode().options({ preload: false }).analyze();
    const serious = violations.filter((one) => ["serious", "critical"].includes(one.impact));
    findings.push(...serious.map((one) => `${look}: ${one.id}: ${one.nodes[0].html}`));
  }
  await page.setViewportSize({ width: 1280, height: 800 });
}

async function signIn(page, key, secret) {
  await page.getByLabel("Access key ID").fill(key);
  await page.getByLabel("Secret access key").fill(secret);
  await press(page, "Sign in");
}

async function createService(page) {
  await visit(page, "services");
  await inspect(page, "services-empty");
  await follow(page, "Create service");
  await follow(page, "Write the first one");
  const script = `trap exit TERM; httpd -p 8080 -h /; i=0; while :; do echo "line $i" '${MARKUP}'; i=$((i+1)); sleep 0.5; done`;
  const container = { name: "web", image, cpu: 128, memory: 64, portMappings: [{ containerPort: 8080 }], command: ["sh", "-c", script] };
  const source = JSON.stringify({ family: "web", containerDefinitions: [container] }, null, 2);
  await page.locator("textarea").fill(source.replace('"cpu"', '"cpus"'));
  await see(page, "did you mean cpu?");
  assert.equal(await page.locator(".gutter mark").textContent(), "7");
  await inspect(page, "editor");
  await page.locator("textarea").fill(source);
  await press(page, "Register");
  await follow(page, "Create service");
  await page.getByLabel("Name").fill("web");
  await page.getByLabel("Desired tasks").fill("2");
  await see(page, "quorate service create web --task-definition web:1 --desired-count 2");
  await inspect(page, "create-service");
  await press(page, "Create");
  await see(page, "Healthy", ".heading");
}

async function deployAndRollBack(page) {
  await follow(page, "Deploy");
  await page.getByLabel("Image").fill("127.0.0.1:1/missing:1");
  await see(page, "quorate deploy web --image");
  await inspect(page, "deploy");
  await press(page, "Deploy");
  await see(page, /First cause: .*CannotPullContainerError/);
  await inspect(page, "service-failing");
  await visit(page, "");
  await see(page, "Failing");
  await inspect(page, "overview-attention");
  await follow(page, "web");
  await follow(page, "Roll back");
  await see(page, "returns to web:1");
  await press(page, "Roll back");
  await see(page, "Rollback successful");
  await see(page, "Healthy", ".heading");
  assert.match(quorate(["service", "describe", "web"]), /web:1/);
}

async function followLogs(page) {
  await follow(page, "Logs");
  await see(page, MARKUP, ".logs");
  const lines = page.locator(".logs div");
  const before = await lines.count();
  await until("new lines arrive", async () => (await lines.count()) > before + 4);
  const texts = await lines.allTextContents();
  assert.equal(new Set(texts).size, texts.length, "no line is repeated");
  await inspect(page, "service-logs");
}

async function drain(page) {
  await visit(page, "services/web/tasks");
  await page.locator("tbody a").first().click();
  await see(page, "Best instance");
  await inspect(page, "task");
  const task = await page.locator("h1").textContent();
  await page.locator(".facts").getByRole("link", { name: /^mi-/ }).first().click();
  await inspect(page, "instance");
  await follow(page, "Drain");
  await see(page, "Everything fits");
  await see(page, task.slice(0, 12));
  await inspect(page, "drain");
  await press(page, "Drain");
  await see(page, instanceBadge("Draining"), ".heading");
  await see(page, "The instance has no matching tasks.");
  await follow(page, "Activate");
  await press(page, "Activate");
  await see(page, instanceBadge("Active"), ".heading");
}

async function otherPages(page) {
  quorate(["secret", "set", "db-password"], "hunter2");
  quorate(["schedule", "create", "nightly", "web:1", "--once", "2199-01-01T00:00:00", "--", "true"]);
  quorate(["service", "autoscale", "web", "--min", "2", "--max", "4", "--cpu", "90"]);
  quorate(["service", "expose", "web", "--port", String(Number(basePort) + 50)]);
  await visit(page, "schedules");
  await follow(page, "nightly");
  await follow(page, "Run now");
  await press(page, "Run now");
  await see(page, "Succeeded");
  await inspect(page, "schedule");
  await visit(page, "run-task?definition=web:1");
  await press(page, "Run");
  await follow(page, "Stop");
  await page.getByLabel("Reason").fill(MARKUP);
  await press(page, "Stop");
  await see(page, `Stop reason: ${MARKUP}`);
  await inspect(page, "task-stopped");
  await visit(page, "balancers");
  const balancer = await page.locator("tbody a").first().textContent();
  const expected = {
    "": diskWarnings().length ? DISK_WARNING : "Nothing needs attention",
    "services": "web:1", "services/web": "Requests", "services/web/deployments": "Rollback successful", "services/web/tasks": "service:web",
    "services/web/events": "has started", "services/web/targets": "Healthy", "services/web/scaling": "2 to 4", "services/web/placement": "2 of 2 instances fit",
    "tasks?status=stopped": MARKUP, "instances": "By zone", "definitions": "missing:1", "definitions/web": image, "definitions/web/1": "containerDefinitions",
    "diff?from=web:1&to=web:2": /\+ +"image": "127/, "balancers": balancer, [`balancers/${balancer}`]: "forward to", "schedules": "nightly", "images": "quorate image push", "secrets": "db-password",
    "access": "viewer", "control-plane": "CA fingerprint", "history": "AKIAQUORATEDEV000000: CreateService, UpdateService",
  };
  for (const [path, text] of Object.entries(expected)) {
    assert.equal((await visit(page, path)).status(), 200, path);
    await see(page, text);
    assert(!(await page.content()).includes("hunter2"));
    await inspect(page, path.split("?")[0].replaceAll("/", "-") || "overview");
  }
  await visit(page, "join");
  await press(page, "Create token");
  await see(page, /quorate join \S{40}/);
}

async function remainingActions(page) {
  const hooks = [{ targetType: "PAUSE", lifecycleStages: ["PRE_SCALE_UP"] }];
  quorate(["service", "create", "api", "--task-definition=web:2", "--desired-count=0", "--wait"]);
  quorate(["service", "update", "api", "--task-definition=web:1", "--wait"]);
  await visit(page, "services/api/scale");
  await page.getByLabel("Desired tasks").fill("1");
  await press(page, "Scale");
  await see(page, "1 running, 0 pending, 1 desired");
  quorate(["service", "update", "api", "--force-new-deployment", "--file=-"], JSON.stringify({ deploymentConfiguration: { lifecycleHooks: hooks } }));
  await see(page, "Paused", ".heading");
  await follow(page, "Continue");
  await press(page, "Continue");
  await see(page, "Successful");
  await follow(page, "Roll back");
  await see(page, "quorate service update api --task-definition web:2");
  await follow(page, "Cancel");
  await follow(page, "Delete");
  await press(page, "Delete");
  await see(page, "Deleted", ".heading");
  await visit(page, "services/web");
  await until("the chart shows requests", async () => {
    await fetch(`http://127.0.0.1:${Number(basePort) + 50}/`);
    return page.getByRole("img", { name: /^Requests: at most/ }).isVisible();
  });
}

async function launchAndEnter(page) {
  await visit(page, "services");
  await follow(page, "Launch an image");
  const script = "seq 250; printf '\\033[32mready\\033[0m\\n'; echo $WORD >/index.html; httpd -p $PORT -h /; trap exit TERM; sleep 999 & wait";
  execFileSync("docker", ["build", "-qt", `${image}-site`, "-"], { input: `FROM ${image}\nCMD ${JSON.stringify(["sh", "-c", script])}`, stdio: "pipe" });
  for (const [name, text] of Object.entries({ image: `${image}-site`, name: "site", env: "WORD=hello" })) await page.locator(`main [name=${name}]`).fill(text);
  await page.locator("summary").click();
  await page.getByLabel("Port in the URL").fill(String(Number(basePort) + 50));
  await see(page, /quorate launch .*WORD=hello/);
  await inspect(page, "launch");
  await press(page, "Launch");
  await see(page, "Healthy", ".heading");
  await inspect(page, "service-launched");
  const [site] = await Promise.all([page.context().waitForEvent("page"), follow(page, /^http:\/\/site\./)]);
  await see(site, "hello", "body");
  await site.close();

  await follow(page, "Logs");
  await see(page, "ready", ".logs .c2");
  await inspect(page, "logs-coloured");
  const [download] = await Promise.all([page.waitForEvent("download"), follow(page, "Download")]);
  assert.match(readFileSync(await download.path(), "utf8"), /^(.*Main \d+\n){250}.*Main ready\n$/);
  await follow(page, "Older lines");
  await see(page, "Follow");
  for (const [query, count] of [["to=1h", 0], ["from=1d&q=^24.$", 10], ["of=ffffffff", 0], ["q=^1$", 1]]) {
    await visit(page, `services/site/logs?${query}`);
    assert.equal(await page.locator(".logs :is(time, p)").count(), count, query);
  }

  await page.locator(".logs b a").click();
  await follow(page, "Shell");
  await press(page, "Open");
  await see(page, "Connected.");
  await page.keyboard.type("echo $WORD-$((6*7)); exit 3\n");
  await see(page, "hello-42");
  await see(page, "It exited with 3.");
  await inspect(page, "shell");
  await until("the session is audited", () => quorate(["audit"]).includes("ecs:ExecuteCommand"));
}

async function schedulesAndAlarms(page) {
  await visit(page, "schedules/create?definition=web:1");
  await page.getByLabel("Name").fill("yearly");
  await page.getByLabel("When").fill("0 0 1 1 ? 2199");
  await inspect(page, "create-schedule");
  await press(page, "Create");
  for (const [verb, state] of [["Pause", "Disabled"], ["Resume", "Enabled"]]) {
    await follow(page, verb);
    await press(page, verb);
    await see(page, state, ".heading");
  }
  const alarm = {
    AlarmName: "busy", Namespace: "AWS/ECS", MetricName: "CPUUtilization", Dimensions: [{ Name: "ClusterName", Value: "default" }, { Name: "ServiceName", Value: "web" }],
    Statistic: "Average", Period: 10, EvaluationPeriods: 3, Threshold: 90, ComparisonOperator: "GreaterThanThreshold",
  };
  const program = `import boto3; boto3.client("cloudwatch", "us-east-1", endpoint_url="${origins[0]}").put_metric_alarm(**${JSON.stringify(alarm)})`;
  execFileSync(env.QUORATE_PYTHON, ["-c", program], { env: { ...env, AWS_EC2_METADATA_DISABLED: "true" } });
  await visit(page, "alarms");
  await inspect(page, "alarms");
  await follow(page, "busy");
  await see(page, "the average CPUUtilization of default/web is above 90");
  await page.locator(".threshold").waitFor({ state: "attached" });
  await inspect(page, "alarm");
  const [task] = JSON.parse(quorate(["task", "run", "web:1", "--output=json", "--", "sh", "-c", "sleep 1; a=a; while :; do a=$a$a; done"])).tasks;
  await visit(page, `tasks/${task.taskArn.split("/").pop()}`);
  await see(page, "web ran out of memory");
  await inspect(page, "task-out-of-memory");
}

/** Deploys the project `shop` with a key. At each start, its service adds `word` to its volumes and prints the words so far. */
function deployShop(key, word, volumes) {
  const files = volumes.map((name) => `/${name}/words`).join(" ");
  const db = {
    image, network_mode: "none", mem_limit: "32m", environment: { WORD: word, MOTD: MARKUP }, secrets: ["password"], volumes: volumes.map((name) => `${name}:/${name}`),
    command: ["sh", "-c", `trap exit TERM; echo $$WORD | tee -a ${files}; echo words: $$(cat /data/words).; sleep 9999 & wait`],
  };
  const file = { name: "shop", services: { db }, volumes: Object.fromEntries(volumes.map((name) => [name, {}])), secrets: { password: { environment: "PASSWORD" } } };
  writeFileSync(`${data}/compose.yaml`, JSON.stringify(file));
  quorate(["up", "-f", `${data}/compose.yaml`], "", { AWS_ACCESS_KEY_ID: key.accessKeyId, AWS_SECRET_ACCESS_KEY: key.secretAccessKey, PASSWORD: "hunter2" });
}

async function seeWords(page, words) {
  await visit(page, "services/shop-db/logs");
  await see(page, `words: ${words}.`, ".logs");
  await see(page, "Healthy", ".heading");
}

async function backUpAndRestore(page, key) {
  await visit(page, "projects/shop");
  await follow(page, "db");
  await see(page, image, ".facts");
  await inspect(page, "service-of-project");
  await follow(page, "Configuration");
  await see(page, MARKUP);
  await see(page, "compose/shop/");
  assert(!(await page.content()).includes("hunter2"));
  await inspect(page, "service-configuration");
  await follow(page, "shop_data");
  await follow(page, "Back up");
  await inspect(page, "volume-back-up");
  await press(page, "Back up");
  await see(page, "Completed", ".heading");
  const backup = page.url().split("/").pop();

  await visit(page, "services/shop-db");
  await follow(page, "Restart");
  await inspect(page, "restart");
  await press(page, "Restart");
  await see(page, "The service is restarting.", "body");
  await seeWords(page, "one one");
  deployShop(key, "two", ["data"]);

  await visit(page, "volumes");
  await inspect(page, "volumes");
  await follow(page, "shop_data");
  await see(page, /^mi-/, ".facts");
  await inspect(page, "volume");
  await follow(page, "Restore");
  await page.locator("main select").selectOption(backup);
  await page.getByLabel("Replace the current data").check();
  await see(page, `quorate volume restore shop_data --backup ${backup}`);
  await inspect(page, "volume-restore");
  await press(page, "Restore");
  await see(page, "Completed", ".heading");
  await inspect(page, "volume-job");
  await seeWords(page, "one two");
}

/** The rollback is a risk, because it takes a volume with data away from the service. */
async function rollBackProject(page, key) {
  deployShop(key, "three", ["data", "uploads"]);
  await visit(page, "services/shop-db");
  await follow(page, "shop");
  await follow(page, "Roll back");
  await see(page, "version 2", "main form");
  await follow(page, "1");
  await see(page, "version 1", "main form");
  await see(page, "shop_uploads", ".notice.bad");
  await see(page, "WORD", "tbody");
  await page.getByLabel("I accept the risks").check();
  await see(page, "--accept-risks", "#command");
  await inspect(page, "project-roll-back");
  await press(page, "Roll back");
  await see(page, "Rollback to version 1");
  await see(page, "Applied", ".heading");
  await inspect(page, "project");
  await follow(page, "Projects");
  await see(page, "All projects");
  await inspect(page, "projects");
  await seeWords(page, "one two three one");
}

/** Operates a project with a key that is limited to its cluster, and then signs in as the administrator again. */
async function projects(page) {
  const key = json("key", "create", "team", "--cluster", "default").accessKey;
  await visit(page, "sign-in");
  await signIn(page, key.accessKeyId, key.secretAccessKey);
  await see(page, "team", ".account");
  await visit(page, "projects");
  await see(page, "quorate up");
  deployShop(key, "one", ["data"]);
  await backUpAndRestore(page, key);
  await rollBackProject(page, key);
  // The log page polls with this session's CSRF token, which is refused as soon as the browser has the next session's cookie.
  await visit(page, "projects");
  await page.goto(quorate(["console"]).trim());
  await see(page, "Overview", "h1");
}

async function listsAndHistory(page, beforeDeployment) {
  await visit(page, "definitions/web");
  await page.locator("th a").click();
  await page.waitForURL(/sort=revision/);
  assert.deepEqual(await page.locator("td:first-child").allTextContents(), ["1", "2"]);
  await visit(page, "tasks?status=all");
  await page.keyboard.press("/");
  await page.keyboard.type("family:");
  await until("two tasks match", async () => (await page.locator("tbody tr").count()) <= 2 && page.url().includes("q=family%3A"));
  await visit(page, `services/web?at=${beforeDeployment}`);
  await see(page, `As of ${beforeDeployment}`);
  assert.equal(await page.locator(".actions a").count(), 0);
  await inspect(page, "service-past");
  await visit(page, `secrets?at=${beforeDeployment}`);
  await see(page, "Store one from standard input");
}

/** The actions that the audit logs show as denied to the viewer. A line that is still being written is left out. */
function deniedActions() {
  const files = readdirSync(data).map((node) => `${data}/${node}/audit-denials.log`).filter(existsSync);
  const lines = files.flatMap((path) => readFileSync(path, "utf8").split("\n").slice(0, -1)).map((line) => JSON.parse(line));
  return lines.filter((line) => line.decision === "deny" && line.principal?.endsWith("/viewer")).map((line) => line.action);
}

async function findLeader() {
  let leaders;
  await until("one node leads", () => {
    leaders = json("node", "ls").nodes.filter((node) => node.role === "LEADER");
    return leaders.length === 1;
  });
  return leaders[0].apiAddress;
}

/** Disables a key while a follower is stopped, so that a request reaches the follower before the change does. */
async function disableKeyAtLaggingNode(report, keyId, request) {
  const leader = `http://${await findLeader()}`;
  const follower = origins.find((origin) => origin !== leader);
  const pid = pidOf(report, follower.replace("http://", ""));
  process.kill(pid, "SIGSTOP");
  try {
    quorate(["key", "disable", keyId], "", { QUORATE_ENDPOINTS: leader, AWS_ENDPOINT_URL_ECS: leader });
    const response = request(follower);
    await Promise.race([response, sleep(100)]);
    process.kill(pid, "SIGCONT");
    return await response;
  } finally {
    process.kill(pid, "SIGCONT");
  }
}

/** Requests that no page of the console makes. */
async function guards(browser, viewerKey, report) {
  const page = await (await browser.newContext()).newPage();
  await visit(page, "services/web");
  await inspect(page, "sign-in");
  await signIn(page, viewerKey.accessKeyId, "wrong");
  await see(page, "is wrong");
  await signIn(page, viewerKey.accessKeyId, viewerKey.secretAccessKey);
  await see(page, "web", "h1");
  const csrf = await page.locator("main").getAttribute("data-csrf");
  const ofProject = ["projects", "projects/shop", "services/shop-db/configuration", "volumes", "volumes/shop_data"];
  for (const path of ["services/web", "services", "tasks", "instances", "definitions", "definitions/web/1", "control-plane", ...ofProject]) {
    assert.equal((await visit(page, path)).status(), 200, path);
    assert.deepEqual(await page.locator(".actions a").allTextContents(), [], path);
  }
  const [cookie] = await page.context().cookies();
  assert(cookie.httpOnly && cookie.sameSite === "Lax");
  const send = (path, form, headers = {}, origin = origins[0]) => fetch(`${origin}/console/${path}`, {
    method: form ? "POST" : "GET", body: form && new URLSearchParams(form), redirect: "manual", headers: { cookie: `${cookie.name}=${cookie.value}`, ...headers },
  });
  const refused = async (text, ...request) => {
    const response = await send(...request);
    assert.equal(response.status, 403, text);
    assert.match(await response.text(), new RegExp(text));
  };
  await refused("not authorized to perform: ecs:UpdateService", "services/web/scale");
  await refused("not authorized to perform: ecs:UpdateService", "services/web/scale", { csrf, count: 9 });
  for (const path of ["projects/shop/roll-back", "services/shop-db/restart", "volumes/shop_data/back-up", "volumes/shop_data/restore"]) {
    await refused("not authorized to perform", path);
  }
  for (const path of ["projects/gone", "volumes/gone", "volumes/shop_data/jobs/gone"]) assert.equal((await send(path)).status, 404, path);
  await refused("belongs to another session", "services/web/scale", { csrf: "", count: 9 });
  await refused("another origin", "services/web/scale", { csrf, count: 9 }, { origin: origins[1] });
  await refused("another origin", "services", undefined, { "sec-fetch-site": "same-site", "sec-fetch-dest": "iframe" });
  for (const [path, status] of [["nothing", 404], ["services/%ff%00", 404], ["services/gone", 404], ["tasks?at=soon", 400], ["tasks?page=99999&sort=x", 200], [`tasks?q=${"x".repeat(3000)}`, 400]]) {
    assert.equal((await send(path)).status, status, path);
  }
  assert.match(await (await send("services", undefined, {}, origins[2])).text(), /All services/, "the cookie is valid at every node");
  assert.equal((await send("sign-out", { csrf })).status, 303);
  await until("a copy of the cookie is refused", async () => /Secret access key/.test(await (await send("services")).text()));
  const signedIn = await send("sign-in", { key: viewerKey.accessKeyId, secret: viewerKey.secretAccessKey, next: "//example.invalid/" });
  assert.equal(signedIn.headers.get("location"), "/console/");
  const second = { cookie: signedIn.headers.get("set-cookie").split(";")[0] };
  assert.match(await (await send("services", undefined, second)).text(), /All services/);
  await until("the audit log is flushed", () => deniedActions().includes("ecs:UpdateService"));
  assert.deepEqual(deniedActions(), ["ecs:UpdateService"], "only the forged request is logged as denied");
  const afterDisabling = await disableKeyAtLaggingNode(report, viewerKey.accessKeyId, (origin) => send("services", undefined, second, origin));
  assert.match(await afterDisabling.text(), /Secret access key/, "the session ends with its key");
}

async function loseQuorum(page, report) {
  const others = origins.slice(1).map((origin) => pidOf(report, origin.replace("http://", "")));
  await visit(page, "services");
  others.forEach((pid) => process.kill(pid, "SIGSTOP"));
  try {
    await page.locator("#leaderless").waitFor();
    await see(page, "web:1");
    await visit(page, "");
    await see(page, "Quorum is lost: 1 of 3");
  } finally {
    others.forEach((pid) => process.kill(pid, "SIGCONT"));
  }
  await see(page, "3 of 3");
  await see(page, "vCPU reserved");
}

async function killLeader(page, report) {
  const leader = await findLeader();
  await page.goto(`http://${leader}/console/services/web`);
  // `dev` restarts the node within seconds, so the page itself notes that the banner was shown.
  await page.locator("#lost").evaluate((banner) => new window.MutationObserver(() => (window.wasLost ||= !banner.hidden)).observe(banner, { attributes: true }));
  process.kill(pidOf(report, leader), "SIGKILL");
  await until("the page says that the node is lost", () => page.evaluate(() => window.wasLost));
  await page.locator("#lost").waitFor({ state: "hidden" });
  quorate(["service", "update", "web", "--desired-count", "3"]);
  await see(page, "3 running, 0 pending, 3 desired");
  assert(await page.evaluate(() => window.wasLost), "the page was not loaded again");
}

async function main() {
  const words = ["dev", "--empty", "--runtime=docker", "--task-network=off", "--healthy-after=1s", `--base-port=${basePort}`, `--data-dir=${data}`];
  const dev = spawn(binary, words, { stdio: ["ignore", "pipe", "inherit"] });
  const ended = once(dev, "exit");
  let [report, browser, page] = [""];
  dev.stdout.on("data", (text) => (report += text));
  try {
    browser = await chromium.launch({ executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim() });
    await until("dev is ready", () => report.includes("Ctrl-C"));
    page = await (await browser.newContext()).newPage();
    page.setDefaultTimeout(LIMIT_MS);
    const errors = [];
    page.on("console", (message) => message.type() === "error" && errors.push(`${message.text()} (${message.location().url})`));
    page.on("pageerror", (error) => errors.push(error.message));
    const link = report.match(/http\S+\/console\/enter\S+/)[0];
    await page.goto(link);
    await see(page, "Overview", "h1");
    assert.equal((await fetch(link, { redirect: "manual" })).status, 401, "a link works once");
    assert.equal((await fetch(quorate(["console"]).trim(), { redirect: "manual" })).status, 303);
    await page.goto(origins[0]);
    await see(page, "Overview", "h1");
    const viewerKey = json("key", "create", "viewer", "--read-only").accessKey;
    await createService(page);
    const created = new Date().toISOString();
    for (const part of [deployAndRollBack, followLogs, drain, otherPages, remainingActions]) {
      step(part.name);
      await part(page);
    }
    step("lists, history and guards");
    await listsAndHistory(page, created);
    await launchAndEnter(page);
    await schedulesAndAlarms(page);
    step("projects and volumes");
    await projects(page);
    await guards(browser, viewerKey, report);
    // A live update gets 503 during an election, which a busy machine can cause, and the next one replaces it.
    assert.deepEqual([...errors.filter((text) => !text.includes("status of 503")), ...findings], []);
    step("lost quorum and leader");
    await loseQuorum(page, report);
    await killLeader(page, report);
    // Chromium itself logs each request that the lost node did not answer.
    assert.deepEqual(errors.filter((text) => !text.startsWith("Failed to load resource")), []);
  } catch (error) {
    console.error(error.message, findings, page?.url(), await page?.locator("body").innerText());
    throw error;
  } finally {
    await browser?.close();
    dev.kill("SIGINT");
    await ended;
    rmSync(data, { recursive: true });
  }
  step("passed");
}

main();
