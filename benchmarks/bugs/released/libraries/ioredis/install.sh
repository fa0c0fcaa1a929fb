# sh install.sh VERSION
set -e
mkdir -p "deps/$1"
npm install --loglevel error --no-audit --no-fund --ignore-scripts --prefix "deps/$1" "ioredis@$1"
