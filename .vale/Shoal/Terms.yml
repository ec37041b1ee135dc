extends: substitution
message: "Write %s instead of '%s'. docs/reference/glossary.md has the terms."
level: error
ignorecase: true
swap:
  "holders?": primary node, or owner
  "of one instant": crash-consistent
  "puts? back": reverted
  "sets? aside": retained
  "rehears(?:al|als|e|es|ed|ing)": restore test
  "in doubt": conflicting
  "ledgers?": backup catalog
  "folders?": directory
  "go(?:es)? on although": continue even if
  "room": free memory, free disk space, or capacity
  "probation": minimum healthy time
  "judg(?:e|es|ed|ing|ement|ements)": release analysis, or evaluate
  "verdicts?": result
  "surveys?": poll, or scan
  "gives? way": is killed or throttled first
  "down limit": node timeout
  "dialects?": compatibility mode
  "entrance": ingress
  "floating address(?:es)?": floating IP
  "virtual address(?:es)?": virtual IP
  "web sockets?": WebSocket
  "visitors?": client, or user
  "strangers?": unauthenticated client
  "keepers?": supervisor
  "founders?": first manager
  # Not in the heading of the command that has this name.
  "(?<!stack )allowances?": exception
  "cures?": suggested fix
  "fillings": interpolations
  "mend(?:s|ed|ing)?": fix
  "by (?:itself|themselves)": automatically, or alone
  # Not in the model name of a CPU.
  '(?<!\(R\) )processors?': CPU
  "lanes?": test suite
  "ways? out": what to do, or outbound access
