// The control nodes: their health, the leader, and backups.

import { call, details, now } from "../api.js";
import { caller, definePage } from "../app.js";
import { h } from "../dom.js";
import { action, card, command, empty, facts, head, save, state, table } from "../parts/basics.js";
import { perform } from "../parts/plan.js";
import { age, moment, number, sentence } from "../text.js";
import { problemItem } from "./overview.js";

/** @import * as v1 from "../v1.js" */
/** @import {Column} from "../parts/basics.js" */

/** @param {v1.Member} member */
const lead = ({ id, name }) =>
  perform({
    title: `Make ${name} the leader`,
    label: "Transfer",
    fields: () => [h("p.dim", null, "Writes wait for a moment. Jobs are not affected."), command(`muster control transfer-leader ${id}`)],
    run: async () => h("p", null, `The leader is node ${(await call("ControlPlane/TransferLeader", { node: id })).leader ?? id}.`),
  });

/** @param {v1.Member} member */
const lastBackup = ({ answers, last_backup_at: at, last_upload_at: uploaded, backup_problem }) => [
  at ? h("time", { title: moment(at) }, `${age(at)} ago`) : answers && "none",
  uploaded && h("p.dim", { title: moment(uploaded) }, `in the repository: ${age(uploaded)} ago`),
  backup_problem && h("p.note.fail", null, sentence(backup_problem)),
];

/** @param {v1.Member[]} members */
function newestBackup(members) {
  const [newest] = members.flatMap((member) => member.last_backup_at ?? []).sort((one, other) => Date.parse(other) - Date.parse(one));
  return newest ? `The last automatic backup was made ${age(newest)} ago.` : "No node that answers has an automatic backup.";
}

/** @type {Column<v1.Member>[]} */
const MEMBERS = [
  ["Node", (row) => h("b", null, row.name)],
  ["State", (row) => state(row.answers ? "ok" : "lost", row.answers ? row.role : "no answer")],
  ["Address", (row) => row.client_addr, "roomy"],
  ["Behind by", (row) => (row.lag === undefined ? "" : `${number(row.lag)} entries`), "num roomy"],
  ["Version", (row) => row.version, "roomy"],
  ["Last backup", lastBackup, "text roomy"],
  [
    "Actions",
    (row) => row.role === "voter" && row.answers && action("Make leader…", "ControlPlane/TransferLeader", () => lead(row), { class: "small" }),
    "right",
  ],
];

/** @type {Column<v1.HostProgram>[]} */
const PROGRAMS = [
  ["Architecture", (row) => h("b", null, row.architecture)],
  ["Version", (row) => row.version],
  ["Source", (row) => (row.image ? h("code", null, row.image.slice(0, 19)) : "the control node's own program"), "roomy"],
];

/** @type {(text: string) => [string, string]} */
const warning = (text) => ["Warning", text];

export const controlPlane = () =>
  definePage({
    crumbs: [["Control plane"]],
    polls: true,
    load: async () => ({
      status: caller().methods.includes("ControlPlane/GetStatus") && (await call("ControlPlane/GetStatus")),
      // This call needs a leader, and the page matters most when there is none.
      programs: await call("Programs/Get").catch((error) => void details(error)),
    }),
    view({ status, programs }) {
      if (!status) return [head("Control plane"), h("section.card", null, empty("This page needs a role that applies to all tenants."))];
      const { up, voters, needed } = status.quorum;
      const backup = () => save(`muster-${new Date(now()).toISOString().slice(0, 10)}.backup`, "ControlPlane/Backup", {});
      return [
        head(`${up} of ${voters} control nodes are up`, {
          text: `Writes need ${needed}. Jobs keep running without them. ${newestBackup(status.members)}`,
          actions: action("Download a backup", "ControlPlane/Backup", backup),
        }),
        status.problems?.length > 0 && card("Problems", null, h("ul.problems", null, status.problems.map(problemItem))),
        card(
          "Members",
          null,
          table(MEMBERS, status.members, (row) => row.id),
        ),
        programs &&
          card(
            "Programs for hosts",
            null,
            table(PROGRAMS, programs.programs, (row) => row.architecture),
            facts([...programs.warnings.map(warning), ["Set them", command("muster control set-programs FILE")]]),
          ),
        card(
          "Details",
          null,
          facts([
            ["Id", h("code", null, status.cluster_id)],
            ["Revision", number(status.revision)],
            [
              "History",
              status.history_since && `Back to ${moment(status.history_since)} (${age(status.history_since)}), revision ${number(status.history_revision)}`,
            ],
            ["Term", number(status.term)],
            ["Feature level", String(status.rules)],
            [
              "Lease",
              `${Math.ceil(status.lease_ms / 1000)} s; a silent host counts as lost after ${Math.ceil(status.lost_after_ms / 1000)} s, and its stop jobs then fail over`,
            ],
            ["Add a node", command("muster control add HOST --systemd")],
          ]),
        ),
      ];
    },
  });
