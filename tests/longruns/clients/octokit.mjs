// Uses every endpoint through an unchanged Octokit. octokit.py runs it.
import { deepStrictEqual as equal, rejects } from "node:assert";
import { Octokit } from "@octokit/rest";

const octokit = new Octokit({ baseUrl: `${process.env.URL}/api/v3`, auth: process.env.TOKEN });
const { git, orgs, pulls, repos, users } = octokit.rest;
const here = { owner: "octo", repo: "web" };
const call = async (method, more) => (await method({ ...here, ...more })).data;
const all = async (method, field, more = here) => (await octokit.paginate(method, { ...more, per_page: 1 })).map((each) => each[field]);

equal((await users.getAuthenticated()).data.login, "octo");
equal((await users.getByUsername({ username: "octo" })).data.login, "octo");
equal((await orgs.get({ org: "acme" })).data.login, "acme");
await repos.createForAuthenticatedUser({ name: "web", auto_init: true, private: false });
await repos.createInOrg({ org: "acme", name: "empty" });
equal((await call(repos.get)).default_branch, "main");
equal(await call(repos.getReadme, { mediaType: { format: "raw" } }), "# web\n");

const start = (await call(git.getRef, { ref: "heads/main" })).object.sha;
await call(git.createRef, { ref: "refs/heads/bot/1", sha: start });
const put = (path, text, sha) => call(repos.createOrUpdateFileContents, { path, content: btoa(text), message: text, sha });
const first = await put("d/a b.txt", "one");
await put("d/a b.txt", "two", first.content.sha);
await rejects(put("d/a b.txt", "three", first.content.sha), { status: 409 });
const file = await repos.getContent({ ...here, path: "d/a b.txt" });
equal(Buffer.from(file.data.content, "base64").toString(), "two");
await rejects(call(repos.getContent, { path: "d/a b.txt", headers: { "if-none-match": file.headers.etag } }), { status: 304 });
await put("d/README", "inner");
await call(repos.deleteFile, { path: "d/README", message: "m", sha: (await call(repos.getReadmeInDirectory, { dir: "d" })).sha });
equal((await call(repos.getContent, { path: "" })).map((each) => each.type), ["file", "dir"]);

const blobs = await Promise.all(Array.from({ length: 50 }, (_, n) => call(git.createBlob, { content: `${n}` })));
const entries = blobs.map(({ sha }, n) => ({ path: `many/${n}`, mode: "100644", type: "blob", sha }));
const tree = await call(git.createTree, { base_tree: start, tree: entries });
const commit = await call(git.createCommit, { message: "Many", tree: tree.sha, parents: [start] });
await call(git.updateRef, { ref: "heads/bot/1", sha: commit.sha });
equal((await call(git.getBlob, { file_sha: blobs[10].sha })).size, 2);
equal((await call(git.getTree, { tree_sha: "bot/1", recursive: "1" })).tree.length, 52);
equal(await call(git.getCommit, { commit_sha: commit.sha }), commit);
const tag = await call(git.createTag, { tag: "v1", message: "One\n", object: commit.sha, type: "commit" });
await call(git.createRef, { ref: "refs/tags/v1", sha: tag.sha });
equal(await call(git.getTag, { tag_sha: tag.sha }), tag);

equal(await all(repos.listTags, "name"), ["v1"]);
equal(await all(repos.listBranches, "name"), ["bot/1", "main"]);
equal((await call(git.listMatchingRefs, { ref: "heads/bot" })).length, 1);
equal((await call(repos.getBranch, { branch: "bot/1" })).commit.sha, commit.sha);
equal((await call(repos.getCommit, { ref: "bot/1" })).files.length, 50);
equal((await call(repos.compareCommitsWithBasehead, { basehead: "main...bot/1" })).status, "diverged");
equal((await call(repos.merge, { base: "main", head: "bot/1" })).parents.length, 2);
equal((await all(repos.listCommits, "sha")).length, 7);
await call(git.deleteRef, { ref: "heads/bot/1" });

equal((await call(repos.createFork, { organization: "acme" })).private, true);
for (const [method, magic] of [[repos.downloadTarballArchive, "1f8b"], [repos.downloadZipballArchive, "504b"]]) {
  equal(Buffer.from(await call(method, { owner: "acme", ref: "v1" })).toString("hex", 0, 2), magic);
}
equal(await all(repos.listForOrg, "name", { org: "acme" }), ["empty", "web"]);
equal(await all(repos.listForUser, "name", { username: "octo" }), ["web"]);
await call(repos.delete, { owner: "acme" });
equal((await all(repos.listForAuthenticatedUser, "full_name", {})).filter((name) => name.endsWith("/web")), ["octo/web"]);

await call(git.createRef, { ref: "refs/heads/bot/2", sha: start });
await call(repos.createOrUpdateFileContents, { path: "NEWS", content: btoa("news"), message: "Add news", branch: "bot/2" });
const request = { pull_number: (await call(pulls.create, { title: "Add news", head: "bot/2", base: "main" })).number };
equal(await all(pulls.list, "title"), ["Add news"]);
equal(await all(pulls.listFiles, "filename", { ...here, ...request }), ["NEWS"]);
await call(pulls.createReview, { ...request, event: "COMMENT", comments: [{ path: "NEWS", line: 1, body: "Which?" }] });
equal(await all(pulls.listReviewComments, "body", { ...here, ...request }), ["Which?"]);
const merged = await call(pulls.merge, { ...request, merge_method: "squash" });
equal((await call(repos.getBranch, { branch: "main" })).commit.sha, merged.sha);
equal(await call(pulls.list), []);
console.log("Octokit: all checks passed");
