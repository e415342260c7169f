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
  [/ with --(app|host|name|to|unset var\.NAME)(?![\w-])/g, ""],
];

/**
 * A remedy for somebody who has no command line. Whole commands stay as they are.
 * @param {string} text
 */
export const withoutFlags = (text) => FLAGS.reduce((own, [flag, words]) => own.replace(flag, words), text);
