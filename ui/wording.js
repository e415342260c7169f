// Rewords remedies for the console, which has forms instead of flags.

/** @type {[RegExp, string][]} The flags in remedies, with the words for the same step in a form. */
const FLAGS = [
  [/pass `--ship ([^`]+)`/g, "add $1 to the paths to ship"],
  [/pass `--volume ([^`]+)`/g, "add $1 to the paths that are volumes"],
  [/--ship (or|and) --volume/g, "the paths to ship $1 those that are volumes"],
  [/leave out --now/g, "do not ignore windows and freezes"],
  [/with --now/g, "regardless of windows and freezes"],
  [/with --override/g, "with an override"],
  [/with --image/g, "with an image"],
  [/with --env/g, "as overrides"],
  [/unless --volumes is given/g, "unless you delete the volumes too"],
  [/, and --keep-releases leaves all/g, ""],
  [/with the `label` command and --now/g, "with the command `muster cluster label --now`"],
  [/omit --replicas/g, "leave the number of replicas unset"],
  [/roll back without --with-data; .*/g, "roll back without the data; the page Backups shows what can be restored"],
  [/(?:add |name the volume with )?--empty(?: (\S+\/\S+))?/g, "tick “Do not restore $1”"],
  [/add --with-data to restore/g, "restore the data too, to get"],
  [/until `muster rollout unpin [^`]+`/g, "until you unpin it"],
  [/add --allow-newer/g, "tick “Even if a newer version wrote the backup”"],
  [/add --overwrite/g, "tick “Return to the backup”"],
  [/add --powered-off/g, "tick “The machine is certainly off”"],
  [/ with --(app|host|name|to|unset var\.NAME)(?![\w-])/g, ""],
];

/**
 * A remedy for somebody who has no command line. Whole commands stay as they are.
 * @param {string} text
 */
export const withoutFlags = (text) => FLAGS.reduce((own, [flag, words]) => own.replace(flag, words), text);
