# Ray starts each process of a job with bash, which runs this file first. See process_mark.py.
ulimit -m 8796093017771 2>/dev/null || ulimit -x 8796093017771 2>/dev/null || true
if [ -r "${_TONDO_BASH_ENV-}" ]; then . "$_TONDO_BASH_ENV"; fi
