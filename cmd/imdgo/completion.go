package main

import (
	"fmt"
	"strings"
)

// completion prints a shell script that completes subcommand names.
func (c *cli) completion(args []string) error {
	var names, fish []string
	for _, v := range subcommands() {
		names = append(names, v.name)
		fish = append(fish, fmt.Sprintf("complete -c imdgo -n __fish_use_subcommand -f -a %s -d '%s'", v.name,
			strings.ReplaceAll(v.help, "'", `\'`)))
	}
	all := strings.Join(names, " ")
	script := ""
	switch args[0] {
	case "bash":
		script = fmt.Sprintf("# In ~/.bashrc: source <(imdgo completion bash)\n_imdgo() { [ \"$COMP_CWORD\" = 1 ] && "+
			"COMPREPLY=($(compgen -W '%s' -- \"$2\")); }\ncomplete -o default -F _imdgo imdgo\n", all)
	case "zsh":
		script = fmt.Sprintf("#compdef imdgo\n# In ~/.zshrc, after compinit: source <(imdgo completion "+
			"zsh)\n_imdgo() { (( CURRENT == 2 )) && compadd %s; }\ncompdef _imdgo imdgo\n", all)
	case "fish":
		script = fmt.Sprintf("# imdgo completion fish > ~/.config/fish/completions/imdgo.fish\n%s\n",
			strings.Join(fish, "\n"))
	default:
		return usageError{fmt.Errorf("unknown shell %.40q: use bash, zsh or fish", args[0])}
	}
	return c.stdout.write([]byte(script))
}
