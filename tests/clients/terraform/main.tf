# The stack of the Terraform test. The environment points the provider at a node. Stage 2 changes what can be changed.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "stage" {
  type = number
}

resource "aws_ecs_cluster" "other" {
  name = "other"
  tags = { stage = var.stage }
  setting {
    name  = "containerInsights"
    value = var.stage == 1 ? "enabled" : "disabled"
  }
}

resource "aws_ecs_cluster_capacity_providers" "other" {
  cluster_name       = aws_ecs_cluster.other.name
  capacity_providers = ["FARGATE"]
  default_capacity_provider_strategy {
    capacity_provider = "FARGATE"
    weight            = 1
  }
}

resource "aws_ecs_account_setting_default" "all" {
  for_each = { dualStackIPv6 = "enabled", tagResourceAuthorization = "disabled", containerInsights = "enabled" }
  name     = each.key
  value    = each.value
}

resource "aws_ssm_parameter" "token" {
  name        = "/web/token"
  type        = "SecureString"
  value       = "token-${var.stage}"
  description = "stage ${var.stage}"
  tags        = { "stage-${var.stage}" = "yes" }
}

data "aws_secretsmanager_random_password" "unused" {
  password_length = 20
}

resource "aws_secretsmanager_secret" "db" {
  name                    = "web/db"
  description             = "stage ${var.stage}"
  recovery_window_in_days = 0
  tags                    = { "stage-${var.stage}" = "yes" }
}

resource "aws_secretsmanager_secret_version" "db" {
  secret_id     = aws_secretsmanager_secret.db.id
  secret_string = jsonencode({ password = "password-${var.stage}" })
}

data "aws_iam_policy_document" "tasks" {
  statement {
    actions = ["sts:AssumeRole"]
    principals {
      type        = "Service"
      identifiers = ["ecs-tasks.amazonaws.com"]
    }
  }
}

resource "aws_iam_role" "web" {
  for_each             = toset(["task", "execution"])
  name                 = "web-${each.key}"
  description          = "stage ${var.stage}"
  max_session_duration = 3600 * var.stage
  assume_role_policy   = data.aws_iam_policy_document.tasks.json
  tags                 = { "stage-${var.stage}" = "yes" }
}

data "aws_iam_policy" "execution" {
  arn = "arn:aws:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy"
}

resource "aws_iam_role_policy_attachment" "execution" {
  role       = aws_iam_role.web["execution"].name
  policy_arn = data.aws_iam_policy.execution.arn
}

resource "aws_iam_role_policy" "secrets" {
  role = aws_iam_role.web["execution"].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect   = "Allow"
      Action   = ["ssm:GetParameters", "secretsmanager:GetSecretValue"]
      Resource = [aws_ssm_parameter.token.arn, aws_secretsmanager_secret.db.arn]
    }]
  })
}

resource "aws_iam_policy" "look" {
  name = "look"
  path = "/team/"
  tags = { "stage-${var.stage}" = "yes" }
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Sid = "Stage${var.stage}", Effect = "Allow", Action = "ecs:List*", Resource = "*" }]
  })
}

resource "aws_iam_user" "ci" {
  name = "ci"
  tags = { "stage-${var.stage}" = "yes" }
}

resource "aws_iam_access_key" "ci" {
  user   = aws_iam_user.ci.name
  status = var.stage == 1 ? "Active" : "Inactive"
}

resource "aws_iam_group" "team" {
  name = "team"
}

resource "aws_iam_user_group_membership" "ci" {
  user   = aws_iam_user.ci.name
  groups = [aws_iam_group.team.name]
}

resource "aws_iam_group_policy_attachment" "look" {
  group      = aws_iam_group.team.name
  policy_arn = aws_iam_policy.look.arn
}

resource "aws_ecs_task_definition" "web" {
  depends_on               = [aws_iam_role_policy.secrets]
  family                   = "web"
  task_role_arn            = aws_iam_role.web["task"].arn
  execution_role_arn       = aws_iam_role.web["execution"].arn
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 256
  memory                   = 512
  container_definitions = jsonencode([{
    name            = "web"
    image           = "busybox"
    command         = ["sh", "-c", "[ $TOKEN$PASSWORD = token-${var.stage}password-${var.stage} ] && exec sleep 3600"]
    portMappings    = [{ containerPort = 8080 }]
    linuxParameters = { initProcessEnabled = false }
    restartPolicy   = { enabled = true }
    secrets = [
      { name = "TOKEN", valueFrom = aws_ssm_parameter.token.arn },
      { name = "PASSWORD", valueFrom = "${aws_secretsmanager_secret.db.arn}:password::${aws_secretsmanager_secret_version.db.version_id}" },
    ]
  }])
}

resource "aws_ecs_service" "web" {
  name                  = "web"
  cluster               = "default"
  task_definition       = aws_ecs_task_definition.web.arn
  launch_type           = "FARGATE"
  desired_count         = 1
  wait_for_steady_state = true
  network_configuration {
    subnets         = aws_subnet.private[*].id
    security_groups = [aws_security_group.tasks.id]
  }
  service_registries {
    registry_arn = aws_service_discovery_service.web.arn
  }
  dynamic "service_connect_configuration" {
    for_each = var.stage == 1 ? [1] : []
    content {
      enabled = false
    }
  }
}

resource "aws_ecs_task_definition" "job" {
  family                = "job"
  container_definitions = jsonencode([{ name = "job", image = "busybox", memory = 16, command = ["sleep", "3600"] }])
}

data "aws_ecs_task_execution" "once" {
  cluster         = "default"
  task_definition = aws_ecs_task_definition.job.arn
  desired_count   = 1
  overrides {
    container_overrides {
      name    = "job"
      command = ["true"]
    }
  }
}

resource "aws_ecs_service" "external" {
  name          = "external"
  cluster       = "default"
  desired_count = 1
  deployment_controller {
    type = "EXTERNAL"
  }
}

resource "aws_ecs_task_set" "blue" {
  cluster         = "default"
  service         = aws_ecs_service.external.name
  task_definition = aws_ecs_task_definition.job.arn
  scale {
    value = 50 * var.stage
  }
}
